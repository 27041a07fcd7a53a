//! `jangada lesson` opens a lesson about Raft in the interactive console, and `jangada grade`
//! checks the files that students hand in, and prints the results as CSV.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use jangada::console::SessionOptions;
use jangada::files::escape_control;
use jangada_lab::internal::lesson::{Lesson, Verdict};

use super::{Outcome, failed, invalid, invalid_file, print, print_error, print_result};

#[derive(Args)]
pub(crate) struct Arguments {
    /// A lesson's name or file; `list` lists the built-in lessons
    #[arg(value_name = "NAME|FILE|list", default_value = "list")]
    lesson: String,
    /// Print the file without its solution, hints, moral and comments, to give it to students
    #[arg(long)]
    exam: bool,
    #[command(flatten)]
    session: SessionOptions,
}

#[derive(Args)]
pub(crate) struct Grade {
    /// A lesson's name or file
    lesson: String,
    /// The students' submissions; `-` for standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
}

/// Runs `jangada lesson`, which prints a lesson as an exam, opens a lesson, or lists the lessons.
pub(crate) fn run(arguments: &Arguments) -> Outcome {
    if arguments.exam {
        if Lesson::named(&arguments.lesson).is_ok() {
            return Err(invalid(
                "--exam needs the file of a lesson that you wrote, because students can read the \
                 solutions of built-in lessons in the binary",
            ));
        }
        let text = read(Path::new(&arguments.lesson))?;
        // Load the lesson only to make sure that it is valid.
        find(&arguments.lesson)?;
        print_result(Lesson::for_exam(&text).as_bytes()).map_err(failed)?;
        return Ok(ExitCode::SUCCESS);
    }

    let wants_list = ["list", "ls"].iter().any(|it| arguments.lesson.eq_ignore_ascii_case(it));
    if !wants_list {
        return Ok(jangada_console::internal::lesson(find(&arguments.lesson)?, arguments.session));
    }

    for Lesson { name, kind, section, title, .. } in Lesson::all() {
        print(format_args!("{name:<18} {:<15} {section:<6} {title}\n", kind.name()));
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints one CSV row for each submission. Exits with 0 if all of them pass, and otherwise with 1.
pub(crate) fn grade(arguments: &Grade) -> Outcome {
    let lesson = find(&arguments.lesson)?;
    let mut all_passed = true;
    print_row(["file", "lesson", "result", "goals_met", "goals", "orders", "reason"])?;
    for file in &arguments.files {
        let text = jangada_text::read(file, jangada_script::internal::MAX_BYTES as u64);
        let graded = text
            .map_err(|error| error.to_string())
            .and_then(|text| jangada_console::internal::grade(&lesson, &text));
        all_passed &= graded.as_ref().is_ok_and(|verdict| verdict.passed);
        let [result, met, goals, orders, reason] = match graded {
            Ok(verdict) => columns(&verdict),
            Err(why) => ["invalid", "", "", "", &why].map(str::to_owned),
        };
        let file = file.to_string_lossy();
        print_row([&file, &lesson.name, &result, &met, &goals, &orders, &reason])?;
    }
    Ok(if all_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the built-in lesson with this name, or else reads the lesson from a file. Also runs the
/// lesson's setup as a check, and prints warnings about a lesson from a file.
pub(super) fn find(name: &str) -> Result<Lesson, super::Failure> {
    let path = Path::new(name);
    let lesson = match Lesson::named(name) {
        // If the name looks like a file name, report an error about the file, and not about an
        // unknown lesson.
        Err(_) if path.exists() || path.extension().is_some() => {
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            Lesson::parse(&name, &read(path)?).map_err(|error| invalid_file(path, error))?
        }
        built_in => built_in.map_err(invalid)?,
    };
    lesson.try_setup().map_err(invalid)?;

    let is_from_file = Lesson::named(name).is_err();
    if is_from_file {
        for warning in &jangada_console::internal::doubts_about(&lesson) {
            print_error(warning);
        }
    }
    Ok(lesson)
}

fn read(path: &Path) -> Result<String, super::Failure> {
    jangada_text::read(path, Lesson::MAX_BYTES as u64).map_err(|error| invalid_file(path, error))
}

/// Returns the CSV columns `result`, `goals_met`, `goals`, `orders` and `reason`.
fn columns(Verdict { passed, goals, orders, prediction, .. }: &Verdict) -> [String; 5] {
    // A goal that is not met comes with a description of what was found instead.
    let mut unmet = Vec::new();
    for (goal, found_instead) in goals {
        if let Some(found) = found_instead {
            unmet.push(format!("{goal}: {found}"));
        }
    }

    // In a multiple-choice lesson, the reason for a failure begins with the student's choice.
    let prediction = match prediction {
        Some(letter) if !passed => format!("predict {letter}: "),
        _ => String::new(),
    };
    [
        if *passed { "pass" } else { "fail" }.to_owned(),
        (goals.len() - unmet.len()).to_string(),
        goals.len().to_string(),
        orders.to_string(),
        prediction + &unmet.join("; "),
    ]
}

/// Prints one CSV row.
pub(super) fn print_row<const N: usize>(cells: [&str; N]) -> Result<(), super::Failure> {
    let mut row = csv::Writer::from_writer(Vec::new());
    row.write_record(cells.map(escape_formulas)).map_err(failed)?;
    print_result(&row.into_inner().map_err(failed)?).map_err(failed)
}

/// Prevents a spreadsheet from interpreting a cell as a formula, because students control the names
/// and contents of their files. In many locales a semicolon also separates cells, so each part
/// after a semicolon is escaped, too.
fn escape_formulas(cell: &str) -> String {
    let one_line = cell.split_whitespace().collect::<Vec<_>>().join(" ");
    let parts = one_line.split(';').map(|part| {
        let is_formula = part.trim_start_matches([' ', '"']).starts_with(['=', '+', '-', '@']);
        // A leading apostrophe makes a spreadsheet treat the cell as text.
        let prefix = if is_formula { "'" } else { "" };
        format!("{prefix}{}", escape_control(part))
    });
    parts.collect::<Vec<_>>().join(";")
}
