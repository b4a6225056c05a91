//! Former names of public items. They keep existing programs compiling and are hidden from the
//! documentation.

pub use crate::legacy::{
    DateOrder as Dates, ImportFormat as Spelling, ImportedRecord as Spelled,
    detect_date_order as order_of, import_row as read, parse_time,
};
pub use crate::{
    Violation as Problem, check_model_event as follows, is_subject_column as names_subject,
    is_time_column as names_time, parse_subject as subject,
};

#[cfg(test)]
mod tests {
    #[test]
    fn the_former_names_still_work() {
        use crate::{Dates, Problem, Spelled, Spelling, follows, names_subject, names_time};

        let row = [("decisionId".to_owned(), "7".into())]
            .into_iter()
            .collect();
        let imported = crate::read(row, "decision", &Spelling::default());
        assert_eq!(
            imported.map(|Spelled { subject, .. }| subject),
            crate::subject("7")
        );
        assert_eq!(
            crate::order_of(["31/01/2026"].iter()),
            Some(Dates::DayFirst)
        );
        assert!(names_subject("id") && names_time("date"));
        assert!(follows([], "training_started").is_ok());
        let _: Option<Problem> = None;
    }
}
