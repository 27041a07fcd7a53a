//! `jangada browse` serves a page with the files, buckets, keys, locks and servers of a cluster,
//! and opens it in a browser.

use std::net::{Ipv4Addr, TcpListener};

use clap::Args;
use jangada::client::{Client, Error};
use jangada_web::internal::StorePage;

use super::archive::choice::Source;
use super::{ClientCommand, Failure, Screen, print_result};
use crate::cli::web::open_browser;

#[derive(Args)]
pub(crate) struct Browse {
    /// The port to listen on [default: a free one]
    #[arg(long, value_name = "N")]
    port: Option<u16>,
    /// Print the URL without opening a browser
    #[arg(long)]
    no_open: bool,
    #[command(flatten)]
    source: Source,
}

impl ClientCommand for Browse {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        // Contact the cluster first, so that a wrong address or token is reported in the terminal,
        // and not in a browser. `tab` is the URL fragment that selects the page's first tab.
        let tab = match client.status().await {
            Err(Error::Unavailable(why)) if self.source.is_given() => {
                screen.say(format_args!(
                    "the cluster is unavailable, so only the archive can be read: {why}"
                ));
                "#archive"
            }
            status => status.map(|_| "")?,
        };

        // Port 0 lets the operating system choose a free port.
        let port = self.port.unwrap_or(0);
        let failed = |error| Error::Local { what: format!("port {port}"), error };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map_err(failed)?;
        let archive = if self.source.is_given() { Some(self.source.open(screen)?) } else { None };
        let page = StorePage::new(client.clone(), archive, listener).map_err(failed)?;

        print_result(format!("{}{tab}\n", page.url()).as_bytes())?;
        if !self.no_open {
            // Other users can read the browser's command line, so pass it a single-use URL.
            open_browser(page.url_for_one_visit() + tab);
        }
        screen.say("the page is served at this address; press Ctrl-C to stop");
        Ok(page.serve().await.map_err(failed)?)
    }
}
