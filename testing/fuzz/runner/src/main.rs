//! Runs the target that `FUZZ_TARGET` names under libFuzzer. `cargo xtask fuzz` starts it.

#![forbid(unsafe_code)]
#![no_main]

use quorate_fuzz::{STACK_LEN_BYTES, TARGETS, Target};
use rlimit::Resource;
use std::sync::LazyLock;

/// libFuzzer sees allocations only with a sanitizer. With this limit, a huge one fails even if it
/// is never touched.
const ADDRESS_SPACE_LEN_BYTES: u64 = 4 << 30;

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = std::env::var("FUZZ_TARGET").unwrap_or_default();
    TARGETS.into_iter().find(|target| target.name == name).expect("FUZZ_TARGET names a target")
});

/// Sets the limits, and writes `corpus/` and `dictionary` into the current directory.
fn prepare() -> std::io::Result<()> {
    Resource::AS.set(ADDRESS_SPACE_LEN_BYTES, ADDRESS_SPACE_LEN_BYTES)?;
    Resource::STACK.set(STACK_LEN_BYTES as u64, STACK_LEN_BYTES as u64)?;
    std::fs::create_dir_all("corpus")?;
    for (number, seed) in (TARGET.seeds)().iter().enumerate() {
        std::fs::write(format!("corpus/seed-{number}"), seed)?;
    }
    let escaped =
        |word: &String| word.bytes().map(|byte| format!("\\x{byte:02x}")).collect::<String>();
    let lines: String =
        (TARGET.words)().iter().map(|word| format!("\"{}\"\n", escaped(word))).collect();
    // libFuzzer refuses an empty file.
    std::fs::write("dictionary", format!("# {}\n{lines}", TARGET.name))
}

libfuzzer_sys::fuzz_target!(init: prepare().expect("the fuzzer can be prepared"), |input: &[u8]| (TARGET.run)(input));
