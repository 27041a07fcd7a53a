//! The laboratory page's sandbox back end, or *engine*, offers the lessons of the built-in course,
//! and those that a teacher adds. This module keeps the added lessons, and finds a lesson by its
//! name or from a student's saved work.
//!
//! Added lessons are stored with `rescue::note`, in the thread-local state from which the engine is
//! restored after a panic or a timeout. They thus survive a restart of the engine.

use jangada_lab::internal::lesson::Lesson;

use super::rescue;
use crate::protocol::{LessonFile, ListedLesson};

/// The maximum number of lessons that a teacher can add.
pub(crate) const MAX_OWN: usize = 64;

/// Checks that a lesson parses and that its set-up runs, and adds it. It replaces any lesson of the
/// same name.
pub(super) fn add(file: LessonFile) -> Result<Lesson, String> {
    let with_file_name = |why: String| format!("{}.lesson: {why}", file.name);
    let lesson = Lesson::parse(&file.name, &file.text).map_err(with_file_name)?;
    lesson.try_setup().map_err(with_file_name)?;

    rescue::note(|notes| {
        notes.lessons.retain(|it| !it.name.eq_ignore_ascii_case(&file.name));
        if notes.lessons.len() == MAX_OWN {
            return Err(format!(
                "the page can load at most {MAX_OWN} lessons in addition to the built-in ones"
            ));
        }
        notes.lessons.push(file);
        Ok(lesson)
    })
}

/// Lists all lessons. A teacher's lesson replaces a built-in one of the same name.
pub(super) fn all() -> Vec<ListedLesson> {
    let built_in = |lesson| ListedLesson { lesson, file: None, exam: None };
    let mut all: Vec<_> = Lesson::all().into_iter().map(built_in).collect();
    for LessonFile { name, text } in rescue::note(|notes| notes.lessons.clone()) {
        let Ok(lesson) = Lesson::parse(&name, &text) else { continue };
        let added = ListedLesson { lesson, exam: Some(Lesson::for_exam(&text)), file: Some(text) };
        match all.iter_mut().find(|it| it.lesson.name.eq_ignore_ascii_case(&name)) {
            Some(existing) => *existing = added,
            None => all.push(added),
        }
    }
    all
}

/// Returns the added or built-in lesson with this name, ignoring case.
pub(super) fn named(name: &str) -> Result<Lesson, String> {
    let found = all().into_iter().find(|it| it.lesson.name.eq_ignore_ascii_case(name));
    match found {
        Some(listed) => Ok(listed.lesson),
        // This lookup fails too, and provides the usual error message.
        None => Lesson::named(name),
    }
}

/// If a scenario is a student's saved work on a lesson that this engine has, returns that lesson.
pub(super) fn worked_on_in(text: &str) -> Option<Lesson> {
    // Saved work names its lesson in a heading, such as `# lesson commit`.
    let name = Lesson::named_in(text)?;
    if let Ok(lesson) = named(name) {
        return Some(lesson);
    }

    // The lesson's file may have been renamed, so look for a lesson whose title is in the text.
    all().into_iter().map(|listed| listed.lesson).rfind(|lesson| lesson.is_named_in(text))
}
