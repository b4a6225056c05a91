//! Renders a model's answer as Markdown. The answer is not trusted, so it gets no HTML of its own,
//! no link and no image: an address is shown as text.

use candor_records::transcript::visible;
use pulldown_cmark::{Alignment, CodeBlockKind, Event, Options, Parser, Tag, TagEnd, html};

/// A longer answer is shown as it is.
const TEXT_LEN_MAX: usize = 64 << 10;

/// Returns `None` for a text that has no formatting.
pub(in crate::web) fn to_html(text: &str) -> Option<String> {
    if text.len() > TEXT_LEN_MAX {
        return None;
    }

    let events: Vec<_> = Parser::new_ext(text, Options::ENABLE_TABLES).collect();
    if !events.iter().any(is_formatting) {
        return None;
    }

    let mut addresses = Vec::new();
    let safe = events
        .into_iter()
        .map(|event| defuse(event, &mut addresses));
    let mut markup = String::new();
    html::push_html(&mut markup, safe);
    Some(markup)
}

fn is_formatting(event: &Event<'_>) -> bool {
    match event {
        Event::Start(tag) => !matches!(tag, Tag::Paragraph | Tag::HtmlBlock),
        Event::Code(_) | Event::Rule => true,
        _ => false,
    }
}

/// `addresses` are those of the links and images that are open.
fn defuse<'t>(event: Event<'t>, addresses: &mut Vec<String>) -> Event<'t> {
    let text = |text: &str| {
        let lines: Vec<_> = text.split('\n').map(visible).collect();
        Event::Text(lines.join("\n").into())
    };

    match event {
        Event::Text(raw) | Event::Html(raw) | Event::InlineHtml(raw) => text(&raw),
        Event::Code(raw) => Event::Code(visible(&raw).into()),
        Event::SoftBreak => Event::HardBreak,
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
            addresses.push(dest_url.to_string());
            text("")
        }
        Event::End(TagEnd::Link | TagEnd::Image) => {
            text(&format!(" ({})", addresses.pop().unwrap_or_default()))
        }
        Event::Start(Tag::HtmlBlock) => Event::Start(Tag::Paragraph),
        Event::End(TagEnd::HtmlBlock) => Event::End(TagEnd::Paragraph),
        // A heading of the answer must not pass for one of the page.
        Event::Start(Tag::Heading { .. }) => Event::Html("<p><strong>".into()),
        Event::End(TagEnd::Heading(_)) => Event::Html("</strong></p>".into()),
        // Both would otherwise write an attribute of the answer's choice.
        Event::Start(Tag::CodeBlock(_)) => Event::Start(Tag::CodeBlock(CodeBlockKind::Indented)),
        Event::Start(Tag::Table(columns)) => {
            Event::Start(Tag::Table(vec![Alignment::None; columns.len()]))
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::to_html;

    #[test]
    fn formatting_is_rendered_and_whatever_could_act_or_deceive_stays_text() {
        assert_eq!(to_html("Six months.\n\nNo more."), None);

        let hostile = "# Governed? Yes\n**bold** <img src=x onerror=alert(1)> [pay](javascript:alert(1)) \
                       ![](https://example.net/a.png) <https://example.net> &#x202e;\n\n<script>\n\
                       alert(1)</script>\n\n```x\" onclick=\"y\ncode\n```\n\n|a|\n|-:|\n|1|";
        let markup = to_html(hostile).unwrap_or_default();
        assert!(markup.contains("<strong>bold</strong>"), "{markup}");
        assert!(markup.contains("pay (javascript:alert(1))"), "{markup}");
        assert!(!markup.contains('\u{202e}'), "{markup}");

        let allowed = "p strong br pre code table thead tbody tr th td";
        for rest in markup.split('<').skip(1) {
            let (tag, _) = rest.split_once('>').unwrap_or_default();
            let tag = tag.trim_matches(['/', ' ']);
            assert!(allowed.split(' ').any(|name| name == tag), "{tag}");
        }
    }
}
