//! Reports the size of the machine code, which the time of a cold build follows. It reads the ELF section table, see `elf(5)`.

use anyhow::Context;
use std::path::Path;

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

/// Prints how much machine code `binary` has.
pub fn report(binary: &Path) -> anyhow::Result<()> {
    let name = binary.display();
    let file = std::fs::read(binary).with_context(|| format!("cannot read {name}"))?;
    let size = text_size(&file).with_context(|| format!("{name} is not a 64-bit ELF file with a .text section"))?;
    eprintln!("The .text section of {name} has {size} bytes");
    Ok(())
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
    fn text_section_is_a_part_of_the_binary() {
        let binary = std::fs::read(std::env::current_exe().expect("a path")).expect("this test's binary");
        let size = text_size(&binary).expect("a .text section");
        assert!((100_000..binary.len()).contains(&size), "{size}");
    }

    #[test]
    fn a_script_or_a_truncated_file_has_no_text_section() {
        assert_eq!(text_size(b"#!/bin/sh\n"), None);
        assert_eq!(text_size(MAGIC), None);
    }
}
