//! Opens the terminal of a session in real or virtual time, and turns its outcome into an exit
//! code.

use std::io;
use std::io::{IsTerminal, Write};
use std::process::ExitCode;
use std::rc::Rc;

use jangada_engine::ClockKind;
use jangada_lab::internal::Flow;
use jangada_lab::run::Failure;
use rustyline::ExternalPrinter;

use super::helper::{LineHelper, SharedContext};
use super::notices::NoticeSender;
use super::paint::Color;
use super::prompt::{Lines, Prompt};
use super::screen::{NoticeSink, SharedProgressBar, Terminal};
use super::{SessionOptions, prompt};

/// The exit status after a line that could not be carried out.
pub(super) const EXIT_FAILED: u8 = 1;

/// The exit status after a line that does not parse.
pub(super) const EXIT_PARSE_ERROR: u8 = 2;

/// Returns the exit code of a session that ended with this result.
pub(super) fn exit_code(status: io::Result<u8>) -> ExitCode {
    match status {
        Ok(status) => ExitCode::from(status),
        // The reader of the output has closed it.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::from(EXIT_FAILED),
        // The piped input is not valid text.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            let _ = writeln!(io::stderr(), "{error}");
            ExitCode::from(EXIT_PARSE_ERROR)
        }
        Err(error) => {
            // There is nowhere left to report that this failed.
            let _ =
                writeln!(io::stderr(), "jangada: the console stopped because of an error: {error}");
            ExitCode::from(EXIT_FAILED)
        }
    }
}

/// Finishes the input line with this number: reports its failure, if any, and updates the exit
/// `status`. Returns whether the session continues.
pub(super) fn end_line(
    screen: &Terminal,
    outcome: Result<Flow, Failure>,
    number: usize,
    options: SessionOptions,
    status: &mut u8,
) -> io::Result<Flow> {
    if let Err(failure) = &outcome {
        let line_number = if screen.terminal { None } else { Some(number) };
        screen.report_failure(failure, line_number);
    }
    screen.end_line()?;

    Ok(match outcome {
        Ok(flow) => flow,
        // At an interactive prompt, a failure neither ends the session nor affects its status.
        Err(_) if screen.terminal => Flow::Next,
        Err(_) if options.keep_going => {
            *status = EXIT_FAILED;
            Flow::Next
        }
        Err(failure) => {
            *status = if failure.is_parse_error() { EXIT_PARSE_ERROR } else { EXIT_FAILED };
            Flow::Quit
        }
    })
}

/// Returns whether a person types the lines and reads the output, so that neither is a pipe.
pub(super) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal()
}

/// Opens the input and the output of a session. Prints the greeting if the session is interactive.
pub(super) fn open_terminal(
    clock_kind: ClockKind,
    options: SessionOptions,
    context: &SharedContext,
    prompt: &Prompt,
    greeting: &str,
) -> io::Result<(Lines, Rc<Terminal>)> {
    let interactive = is_interactive();
    let output = options.color.paint(io::stdout().is_terminal());
    let errors = options.color.paint(io::stderr().is_terminal());
    let bar = SharedProgressBar::default();

    // In real time, notices arrive while the user types, so an interactive session prints them
    // above the prompt.
    let mut notice_sink = match clock_kind {
        ClockKind::Virtual => NoticeSink::Inline,
        ClockKind::Real => NoticeSink::Stderr,
    };
    let lines = if interactive {
        let name = output.paint(Color::Bold, concat!("jangada ", env!("CARGO_PKG_VERSION")));
        writeln!(io::stdout(), "{name}: {greeting}\n")?;
        let helper = LineHelper::new(context.clone(), output);
        let mut editor = prompt::editor(helper, output.is_on()).map_err(io::Error::other)?;
        if clock_kind == ClockKind::Real {
            // rustyline's external printer writes above the line that is being typed. It is not
            // available on a terminal that cannot move its cursor.
            let printer = editor.create_external_printer().ok();
            let notices = NoticeSender::start(notice_printer(printer, bar.clone()));
            notice_sink = NoticeSink::AbovePrompt(notices);
        }
        prompt::interactive_lines(editor, prompt.clone())
    } else {
        prompt::piped_lines()
    };

    Ok((lines, Rc::new(Terminal::new(output, errors, interactive, notice_sink, bar))))
}

/// Returns a function that prints above the line that is being typed, or above the progress bar.
fn notice_printer(
    mut printer: Option<impl ExternalPrinter + Send + 'static>,
    bar: SharedProgressBar,
) -> impl FnMut(String) + Send + 'static {
    move |text| {
        if bar.print_above(&text) {
            return;
        }
        // Ignore errors: if the terminal is gone, there is nowhere to show the notice.
        let _ = match &mut printer {
            Some(printer) => printer.print(text).map_err(io::Error::other),
            None => io::stderr().write_all(text.as_bytes()),
        };
    }
}
