//! The order of a report's parts in each layout.

use candor_ledger::time::Micros;
use candor_records::record::layout::Layout;

use super::exceptions::{self, Violation};
use super::html::Html;
use super::transcript::TRANSCRIPT_STYLE;
use super::{front, overview, person, sections, timelines};
use crate::bundle::{Bundle, DATA_END, DATA_START};
use crate::cases::Selection;
use crate::issuer::DAY;

const HEAD: &str = "<!doctype html>
<html lang=\"en\">
<head>
<meta charset=\"utf-8\">
<meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; \
style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'\">
<meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">";

const STYLE: &str = include_str!("style.css");

/// The rules that layout 2 adds.
const STYLE_2: &str = include_str!("style-2.css");

/// The rules that layout 3 adds, whose first two pages have more on them.
const STYLE_3: &str = include_str!("style-3.css");

/// The rules of the first page of layout 5.
const STYLE_5: &str = include_str!("style-5.css");

/// Renders the page. `data` is its bundle as JSON.
pub(crate) fn render(selection: &Selection<'_>, data: &str) -> String {
    let bundle = selection.bundle;
    let has_transcripts = selection
        .cases
        .iter()
        .any(|case| case.contents.transcript.is_some());
    let mut page = start_page(&title(bundle), bundle.layout(), has_transcripts);
    page.has_receipt = bundle.issued.is_some();
    page.operator = bundle.operator();
    if bundle.layout() >= Layout::V5 && !page.has_receipt {
        let notice = "This report has no receipt from the log. Anybody could have changed its title, \
             and the parts marked \"Not verified\".";
        page.text("p class=\"notice\"", notice);
    }

    if bundle.layout() == Layout::V1 {
        write_layout_1(&mut page, selection);
    } else {
        write_layout_2(&mut page, selection);
    }

    sections::write_case_list(&mut page, selection);
    sections::write_verification(&mut page, selection, &sections::id(data));
    page.line(format_args!("</main>\n{DATA_START}{data}{DATA_END}"));
    page.line("</body>\n</html>");
    page.markup
}

/// Writes a page up to its heading.
pub(super) fn start_page(title: &str, layout: Layout, has_transcripts: bool) -> Html {
    let mut page = Html {
        layout,
        ..Html::default()
    };
    if has_transcripts {
        page.line(HEAD.replace("base-uri", "img-src data:; base-uri"));
    } else {
        page.line(HEAD);
    }
    page.text("title", title);

    // A checkout may have other line endings.
    let mut style: Vec<_> = STYLE.lines().collect();
    if layout >= Layout::V2 {
        style.extend(STYLE_2.lines());
    }
    if layout >= Layout::V3 {
        style.extend(STYLE_3.lines());
    }
    if layout >= Layout::V5 {
        style.extend(STYLE_5.lines());
    }
    if has_transcripts {
        style.extend(TRANSCRIPT_STYLE.lines());
    }
    page.line(format_args!("<style>\n{}\n</style>", style.join("\n")));

    page.line("</head>\n<body>\n<main>");
    page.text("h1", title);
    page
}

fn title(bundle: &Bundle) -> String {
    let mut scope = bundle.scope.clone();
    scope.model = scope.model.map(|name| bundle.display_name(&name));
    scope.version = scope.version.map(|name| bundle.display_name(&name));

    // Whole days of the report's time zone are stored with their offset, and read as dates.
    if let Some((zone, period)) = bundle.zone().zip(scope.period()) {
        let date = |time: Micros| time.to_string().chars().take("YYYY-MM-DD".len()).collect();
        let first = zone.wall_time(*period.start());
        let last = zone.wall_time(*period.end());
        if scope.since.is_some() && first.0.is_multiple_of(DAY) {
            scope.since = Some(date(first));
        }
        if scope.until.is_some() && (last.0 + 1).is_multiple_of(DAY) {
            scope.until = Some(date(last));
        }
    }
    format!("Report: {scope}")
}

fn write_layout_1(page: &mut Html, selection: &Selection<'_>) {
    sections::write_source(page, selection);
    if selection.bundle.scope.is_period() {
        sections::write_summary(page, selection);
        timelines::write_approvals(page, selection);
        timelines::write_cases(page, selection);
    } else {
        timelines::write_cases(page, selection);
        timelines::write_other_entries(page, selection);
        sections::write_summary(page, selection);
        timelines::write_approvals(page, selection);
    }
    sections::write_annexes(page, selection.bundle);
}

/// Later layouts have the same parts.
fn write_layout_2(page: &mut Html, selection: &Selection<'_>) {
    let scope = &selection.bundle.scope;
    page.is_plain = scope.person.is_some();
    page.has_full_contents = selection.bundle.layout() >= Layout::V3;
    if page.is_plain {
        person::write(page, selection);
    } else {
        let violations = Violation::all(selection);
        if page.layout >= Layout::V5 {
            overview::write(page, selection, &violations);
        } else {
            front::write(page, selection, &violations);
        }
        exceptions::write(page, selection, &violations);
    }

    page.line("<h2 class=\"part\">Annex</h2>");
    sections::write_source(page, selection);
    sections::write_summary(page, selection);
    if scope.is_period() || page.is_plain {
        timelines::write_folded_cases(page, selection);
    } else {
        timelines::write_cases(page, selection);
    }

    timelines::write_other_entries(page, selection);
    timelines::write_approvals(page, selection);
    sections::write_tokens(page, selection.bundle);
    sections::write_annexes(page, selection.bundle);
}
