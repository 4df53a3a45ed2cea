//! Reads the files that users write. Errors do not quote the contents, which may be secret.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::Path;

/// Far above any real configuration, users or certificate file. A larger one is a wrong path.
const BYTES_MAX: u64 = 64 << 20;

/// The byte order mark that some editors put at the start of a file.
pub const BOM: &str = "\u{feff}";

/// Skips a UTF-8 byte order mark at the start of a slice or a regular file, and rejects a UTF-16 one.
pub fn skip_bom<R: BufRead>(mut text: R) -> io::Result<R> {
    match text.fill_buf()? {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
            return Err(io::Error::other("the file is UTF-16; save it as UTF-8"));
        }
        start if start.starts_with(BOM.as_bytes()) => text.consume(BOM.len()),
        _ => {}
    }
    Ok(text)
}

/// Reads a file or pipe of bounded size that is not UTF-16. A [`BOM`] stays, because it can be part of a password.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let (file, mut bytes) = (File::open(path)?, Vec::new());
    if file.metadata()?.len() > BYTES_MAX
        || file.take(BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > BYTES_MAX
    {
        return Err(io::Error::other(format!("the file exceeds {} MiB; check the path", BYTES_MAX >> 20)));
    }
    skip_bom(&bytes[..])?;
    Ok(bytes)
}

/// Like [`read`], for UTF-8 text. An error names the first invalid line.
pub fn read_text(path: &Path) -> io::Result<String> {
    String::from_utf8(read(path)?).map_err(|error| {
        let line = error.as_bytes()[..error.utf8_error().valid_up_to()].split(|byte| *byte == b'\n').count();
        io::Error::other(format!("line {line}: invalid UTF-8; save the file as UTF-8 text"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_cause() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = |path: &Path| read_text(path).unwrap_err().to_string();
        for (bytes, cause) in [(&b"\xff\xfea\0"[..], "UTF-16"), (b"a = 1\n# caf\xe9\n", "line 2")] {
            std::fs::write(&file, bytes).unwrap();
            assert!(error(file.path()).contains(cause), "{cause}");
        }
        file.as_file().set_len(BYTES_MAX + 1).unwrap();
        for path in [file.path(), Path::new("/dev/zero")] {
            assert!(error(path).contains("exceeds 64 MiB"));
        }
    }
}
