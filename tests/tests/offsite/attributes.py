"""`write DIRECTORY` creates files with extended attributes and ACLs, and `list DIRECTORY` prints what they have."""

import os
import struct
import sys
from pathlib import Path

# u::rwx,u:77:rw,g::-,m::rw,o::-
ENTRIES = [(1, 7, -1), (2, 6, 77), (4, 0, -1), (16, 6, -1), (32, 0, -1)]
ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in ENTRIES)
NET_BIND_SERVICE = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0)

os.chdir(sys.argv[2])
if sys.argv[1] == "write":
    os.mkdir("shared")
    Path("shared/private").write_text("has no ACL")
    for path in [".", "shared"]:
        os.setxattr(path, "user.checksum", bytes(range(256)))
        os.setxattr(path, "system.posix_acl_default", ACL)
    Path("shared/binary").write_text("inherits the ACL")
    os.chown("shared/binary", 5, 6)
    os.setxattr("shared/binary", "security.capability", NET_BIND_SERVICE)
for path in [".", "shared", "shared/private", "shared/binary"]:
    found = os.stat(path)
    names = sorted(set(os.listxattr(path)) - {"security.selinux"})
    print(path, oct(found.st_mode), found.st_uid, found.st_gid)
    print([(name, os.getxattr(path, name).hex()) for name in names])
