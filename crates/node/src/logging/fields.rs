//! Escapes every log field, so that no name or error text can start a log line or control a terminal.

use std::fmt::{self, Debug};

use headwater_protocol::text::{Message, Name, needs_escape};
use tracing::field::{Field, Visit};
use tracing_subscriber::field::{RecordFields, VisitOutput};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultVisitor, Writer};

/// The default `name=value` format, for events and spans, with the escaping rule of [`headwater_protocol::text`].
pub(super) struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut visitor = Visitor(DefaultVisitor::new(writer, true));
        fields.record(&mut visitor);
        visitor.0.finish()
    }
}

struct Visitor<'w>(DefaultVisitor<'w>);

impl Visitor<'_> {
    fn record(&mut self, field: &Field, value: &str, quote: &str) {
        if field.name() == "message" {
            self.0.record_debug(field, &format_args!("{}", Message(value)));
        } else if value.contains(needs_escape) {
            self.0.record_debug(field, &format_args!("{}", Name(value)));
        } else {
            self.0.record_debug(field, &format_args!("{quote}{value}{quote}"));
        }
    }
}

impl Visit for Visitor<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record(field, value, "\"");
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record(field, &format!("{value:?}"), "");
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::Arc;

    use super::*;

    #[test]
    fn an_event_is_one_line_however_its_fields_are_recorded() {
        let (reader, writer) = io::pipe().unwrap();
        let format = tracing_subscriber::fmt().without_time().with_target(false).with_ansi(false);
        let subscriber = format.fmt_fields(EscapedFields).with_writer(Arc::new(writer)).finish();
        tracing::subscriber::with_default(subscriber, || {
            let name = "a\n";
            let _span = tracing::info_span!("link", %name).entered();
            tracing::info!(name, shown = %name, escaped = %Name(name), plain = r"a\b", n = 1, "lost {name}");
        });
        let line =
            r#" INFO link{name=$'a\n'}: lost a\n name=$'a\n' shown=$'a\n' escaped=$'a\n' plain="a\b" n=1"#;
        assert_eq!(io::read_to_string(reader).unwrap(), format!("{line}\n"));
    }
}
