//! The budget for machine code, which the time of a cold build follows. It reads the ELF section table, see `elf(5)`.

use anyhow::{Context, ensure};
use std::path::Path;

/// The largest `.text` section of `kubus`: a budget of 55 MB, and 10% for further features.
const TEXT_LIMIT_BYTES: usize = 60_500_000;

/// The start of a 64-bit, little-endian ELF file.
const MAGIC: &[u8] = b"\x7fELF\x02\x01";

/// The offset and the length of a field.
type Field = (usize, usize);
// Of `Elf64_Ehdr`.
const E_SHOFF: Field = (40, 8);
const E_SHENTSIZE: Field = (58, 2);
const E_SHNUM: Field = (60, 2);
const E_SHSTRNDX: Field = (62, 2);
// Of `Elf64_Shdr`.
const SH_NAME: Field = (0, 4);
const SH_OFFSET: Field = (24, 8);
const SH_SIZE: Field = (32, 8);

/// Fails if `binary` has more machine code than the budget allows.
pub fn check(binary: &Path) -> anyhow::Result<()> {
    let size = measure(binary, TEXT_LIMIT_BYTES)?;
    eprintln!("The .text section has {size} of at most {TEXT_LIMIT_BYTES} bytes");
    Ok(())
}

fn measure(binary: &Path, limit: usize) -> anyhow::Result<usize> {
    let name = binary.display();
    let file = std::fs::read(binary).with_context(|| format!("cannot read {name}"))?;
    let size = text_size(&file).with_context(|| format!("{name} is not a 64-bit ELF file with a .text section"))?;
    ensure!(
        size <= limit,
        "the .text section of {name} has {size} bytes, and the limit is {limit}. Find what grew with `nm --size-sort --demangle`, \
         and reduce it; the limit is TEXT_LIMIT_BYTES in xtask/src/dist/code_size.rs"
    );
    Ok(size)
}

fn text_size(file: &[u8]) -> Option<usize> {
    if !file.starts_with(MAGIC) {
        return None;
    }
    let table = file.get(number(file, E_SHOFF)?..)?;
    let entry_size = number(file, E_SHENTSIZE)?;
    let section = |index: usize| table.get(index * entry_size..);
    let names = file.get(number(section(number(file, E_SHSTRNDX)?)?, SH_OFFSET)?..)?;
    for index in 0..number(file, E_SHNUM)? {
        let header = section(index)?;
        if names.get(number(header, SH_NAME)?..)?.starts_with(b".text\0") {
            return number(header, SH_SIZE);
        }
    }
    None
}

fn number(header: &[u8], (offset, length): Field) -> Option<usize> {
    let bytes = header.get(offset..offset + length)?;
    Some(bytes.iter().rev().fold(0, |number, byte| (number << 8) | usize::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_over_the_limit_is_refused_with_its_size() {
        let binary = std::env::current_exe().expect("this test's binary");
        let size = measure(&binary, usize::MAX).expect("a .text section");
        assert!(size > 100_000, "{size}");
        assert!(measure(&binary, size).is_ok());
        let error = measure(&binary, size - 1).expect_err("too large").to_string();
        assert!(error.contains(&format!("has {size} bytes")), "{error}");
    }

    #[test]
    fn a_script_or_a_truncated_file_has_no_text_section() {
        assert_eq!(text_size(b"#!/bin/sh\n"), None);
        assert_eq!(text_size(MAGIC), None);
    }
}
