#!/bin/sh
# Wraps rustc, so that libraries get no machine code. rustdoc reads only their metadata. Build scripts must still run.
case " $* " in
*" --crate-type lib "*) exec env RUSTC_BOOTSTRAP=1 "$@" -Zno-codegen ;;
*) exec "$@" ;;
esac
