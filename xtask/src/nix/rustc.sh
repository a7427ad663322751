#!/bin/bash
# A stand-in for rustc that compiles nothing. Each program that it "builds" exits at once, except the command, which is $ELECTRODE.
# It is also cargo's RUSTC_WRAPPER, so that it can keep clippy from compiling, and still let cargo-auditable do its work.
set -eu
case ${1##*/} in
cargo-auditable) exec "$@" ;;
clippy-driver | rustc.sh) shift && exec "$0" "$@" ;;
esac

name= folder= suffix= is_program=false previous=
for word; do
    case $previous:$word in
    *:-vV | *:--version | *:--print*) exec "$REAL_RUSTC" "$@" ;;
    --crate-name:*) name=$word ;;
    --out-dir:*) folder=$word ;;
    -C:extra-filename=*) suffix=${word#*=} ;;
    --crate-type:bin | *:--test) is_program=true ;;
    esac
    previous=$word
done

program=$folder/$name$suffix
if $is_program && [ "$name" = electrode ]; then
    printf '#!/bin/sh\nexec "%s" "$@"\n' "$ELECTRODE" > "$program"
elif $is_program; then
    printf '#!/bin/sh\n' > "$program"
else
    exit 0
fi
chmod +x "$program"
