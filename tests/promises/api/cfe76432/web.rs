//! `jangada_web` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_web: { Server, Subject }
}

implements! {
    for Server { Auto + Debug }
    for Subject { Auto + Clone + Debug + Default }
}

functions! { Server:
    fn bind(subject: Subject, port: u16) -> io::Result<Server>;
    fn url(it: &Server) -> String;
    fn serve(it: Server) -> io::Result<()>;
}

functions! { Subject:
    fn scenario(path: &Path) -> Result<Subject, String>;
    fn cluster(options: client::Options) -> Result<Subject, String>;
    fn recordings(folders: &[PathBuf]) -> Result<Subject, String>;
}
