#!/bin/sh
# RUSTC_WRAPPER that adds the coverage instrumentation of libFuzzer to the stead-* crates only.
# Dependencies are built with the same flags as for the tests.
case " $* " in
  *" --crate-name stead_"*)
    exec "$@" -Copt-level=1 -Coverflow-checks=on -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
      -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
      -Cllvm-args=-sanitizer-coverage-trace-compares ;;
  *) exec "$@" ;;
esac
