// The same static ELF as pause.s, for arm64
base = 0x400000
ehdr:
 .byte 0x7f,'E','L','F',2,1,1,0
 .quad 0
 .hword 2,183
 .long 1
 .quad base + (start - ehdr)
 .quad phdr - ehdr
 .quad 0
 .long 0
 .hword 64,56,1,0,0,0
phdr:
 .long 1,5
 .quad 0
 .quad base, base
 .quad end - ehdr, end - ehdr
 .quad 0x10000           // kernels may use 64 KiB pages
start:
 mov x0, -1              // sigset_t: every signal
 str x0, [sp, -16]!
 mov x0, 0               // SIG_BLOCK
 mov x1, sp
 mov x2, 0
 mov x3, 8               // sizeof(sigset_t)
 mov x8, 135             // rt_sigprocmask
 svc 0
next:
 mov x0, sp
 mov x1, 0
 mov x2, 0
 mov x3, 8
 mov x8, 137             // rt_sigtimedwait
 svc 0
 cmp x0, 15              // SIGTERM
 b.eq quit
 cmp x0, 2               // SIGINT
 b.eq quit
reap:
 mov x0, -1              // any child
 mov x1, 0
 mov x2, 1               // WNOHANG
 mov x3, 0
 mov x8, 260             // wait4
 svc 0
 cmp x0, 0
 b.gt reap
 b next
quit:
 mov x0, 0
 mov x8, 94              // exit_group
 svc 0
end:
