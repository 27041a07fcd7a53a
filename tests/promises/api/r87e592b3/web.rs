//! `jangada_web` of commit 87e592b3. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_web: { Subject }
}

functions! { Subject:
    fn lessons(paths: &[PathBuf], exam: bool) -> Result<Subject, String>;
}
