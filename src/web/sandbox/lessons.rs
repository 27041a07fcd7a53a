//! The laboratory's sandbox engine offers the lessons of the built-in course, and those that a
//! teacher adds. This module keeps the added lessons, and finds a lesson by its name or from a
//! student's saved work.
//!
//! Added lessons are stored in the thread-local notes of `rescue`, so that they survive a restart
//! of the engine.

use jangada_lab::internal::lesson::Lesson;

use super::rescue;
use crate::protocol::{LessonFile, ListedLesson};

/// The most lessons that a teacher can add.
pub(crate) const MAX_OWN: usize = 64;

/// Checks a lesson and adds it. It replaces any lesson of the same name.
pub(super) fn add(file: LessonFile) -> Result<Lesson, String> {
    let checked = Lesson::parse(&file.name, &file.text).and_then(|it| it.try_setup().map(|_| it));
    let lesson = checked.map_err(|why| format!("{}.lesson: {why}", file.name))?;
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
    let of_course = |lesson| ListedLesson { lesson, file: None, exam: None };
    let mut all: Vec<_> = Lesson::all().into_iter().map(of_course).collect();
    for LessonFile { name, text } in rescue::note(|notes| notes.lessons.clone()) {
        let Ok(lesson) = Lesson::parse(&name, &text) else { continue };
        let own = ListedLesson { lesson, exam: Some(Lesson::for_exam(&text)), file: Some(text) };
        match all.iter_mut().find(|it| it.lesson.name.eq_ignore_ascii_case(&name)) {
            Some(known) => *known = own,
            None => all.push(own),
        }
    }
    all
}

pub(super) fn named(name: &str) -> Result<Lesson, String> {
    let found = all().into_iter().find(|it| it.lesson.name.eq_ignore_ascii_case(name));
    found.map_or_else(|| Lesson::named(name), |it| Ok(it.lesson))
}

/// If a scenario is a student's saved work on a lesson that this engine has, returns that lesson.
pub(super) fn worked_on_in(text: &str) -> Option<Lesson> {
    let by_title = || all().into_iter().map(|it| it.lesson).rfind(|it| it.is_named_in(text));
    named(Lesson::named_in(text)?).ok().or_else(by_title)
}
