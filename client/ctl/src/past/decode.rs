//! `--decode`: Kubernetes' objects as YAML, and their changes as line diffs. Other values are
//! printed with escapes.

use quoin_client::KeyValue;
use quoin_client::proto::etcdserverpb::RangeResponse;
use quoin_kubernetes::{Error, Manager, Object, Secrets};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::flags::Flags;
use crate::output::{self, pair_json, plain, quote};

/// Unchanged lines are cut here, because kubectl's last-applied annotation fills a screen.
const CONTEXT_CHARACTERS_MAX: usize = 100;

/// Decodes pairs as the flags say.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Decoder {
    secrets: Secrets,
}

/// A pair with its decoded value.
#[derive(Debug)]
pub(crate) struct Decoded<'a> {
    pair: &'a KeyValue,
    content: Result<Option<Object>, Error>,
}

/// A key at two points. A side is absent where the key did not exist.
#[derive(Debug)]
pub(crate) struct Transition<'a> {
    pub(crate) before: Option<Decoded<'a>>,
    pub(crate) after: Option<Decoded<'a>>,
}

impl Decoder {
    /// `None` without `--decode`. Refuses it together with any of the switches in `excluded`.
    pub(crate) fn of(flags: Flags<'_>, excluded: &[&str]) -> Result<Option<Self>, Failure> {
        let secrets = match (flags.switch("decode")?, flags.switch("show-secrets")?) {
            (true, true) => Secrets::Show,
            (true, false) => Secrets::Hide,
            (false, true) => return Err(Failure::arguments("--show-secrets needs --decode")),
            (false, false) => return Ok(None),
        };
        for name in excluded {
            if flags.switch(name)? {
                return Err(Failure::arguments(format!(
                    "--decode does not go with --{name}"
                )));
            }
        }
        Ok(Some(Self { secrets }))
    }

    pub(crate) fn transition<'a>(
        self,
        before: Option<&'a KeyValue>,
        after: Option<&'a KeyValue>,
    ) -> Transition<'a> {
        let [before, after] = [before, after].map(|side| side.map(|pair| self.decode(pair)));
        Transition { before, after }
    }

    /// Prints a YAML document for each pair.
    pub(crate) fn print_yaml(self, pairs: &[KeyValue], value_only: bool) -> Result<(), Failure> {
        let mut has_hidden = false;
        for (index, pair) in pairs.iter().enumerate() {
            let mut text = String::from(if index == 0 { "" } else { "---\n" });
            if !value_only {
                text += &format!("# {}, revision {}\n", plain(&pair.key), pair.mod_revision);
            }
            let decoded = self.decode(pair);
            has_hidden |= decoded.object().is_some_and(Object::is_redacted);
            output::write((text + &decoded.text()).as_bytes())?;
        }
        if has_hidden {
            crate::complain("The values of Secrets are hidden; --show-secrets shows them.");
        }
        Ok(())
    }

    /// Prints pair by pair, because a decoded object takes many times its stored size.
    pub(crate) fn print_json(self, reply: &RangeResponse) -> Result<(), Failure> {
        let revision = reply.header.unwrap_or_default().revision;
        let (count, more) = (reply.count, reply.more);
        let head = format!(r#"{{"revision":{revision},"count":{count},"more":{more},"kvs":["#);
        output::write(head.as_bytes())?;
        for (index, pair) in reply.kvs.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            output::write(format!("{comma}{}", self.decode(pair).json()).as_bytes())?;
        }
        output::write(b"]}\n")
    }

    fn decode(self, pair: &KeyValue) -> Decoded<'_> {
        let content = quoin_kubernetes::decode(&pair.value, self.secrets);
        Decoded { pair, content }
    }
}

impl Decoded<'_> {
    /// The pair's usual JSON. An object, or the reason why it cannot be shown, replaces `value`.
    pub(crate) fn json(&self) -> Value {
        let mut fields = pair_json(self.pair);
        match &self.content {
            Ok(None) => return fields,
            Ok(Some(object)) => {
                fields["encoding"] = json!(object.encoding().to_string());
                fields["object"] = object.json().clone();
            }
            Err(error) => fields["error"] = json!(error.to_string()),
        }
        if let Some(fields) = fields.as_object_mut() {
            fields.shift_remove("value");
        }
        fields
    }

    /// The whole value, with `sign` before each line.
    pub(crate) fn lines(&self, sign: char) -> String {
        self.text()
            .lines()
            .map(|line| format!("  {sign}{line}\n"))
            .collect()
    }

    fn text(&self) -> String {
        match &self.content {
            Ok(Some(object)) => object.yaml().to_owned(),
            Ok(None) => quote(&self.pair.value) + "\n",
            Err(error) => format!("# {} bytes, {error}\n", self.pair.value.len()),
        }
    }

    fn object(&self) -> Option<&Object> {
        self.content.as_ref().ok()?.as_ref()
    }
}

impl Transition<'_> {
    /// The field managers that made the change; empty if they are unknown.
    pub(crate) fn authors(&self) -> Vec<String> {
        match self.objects() {
            [None, _] if self.before.is_some() => Vec::new(),
            [_, None] => Vec::new(),
            [before, Some(after)] => after
                .changed_by(before)
                .iter()
                .map(Manager::to_string)
                .collect(),
        }
    }

    /// The end of a heading, such as ` by kubectl-edit (Update)`; may be empty.
    pub(crate) fn byline(&self) -> String {
        match &self.authors()[..] {
            [] => String::new(),
            authors => format!(" by {}", authors.join(", ")),
        }
    }

    /// Whether `status` has changed, and nothing else but `managedFields`.
    pub(crate) fn is_of_status(&self) -> bool {
        let [Some(mut before), Some(mut after)] = self.objects().map(|it| Some(it?.json().clone()))
        else {
            return false;
        };
        for object in [&mut before, &mut after] {
            if let Some(managed) = object.pointer_mut("/metadata/managedFields") {
                managed.take();
            }
        }
        before["status"].take() != after["status"].take() && before == after
    }

    /// The diff, indented.
    pub(crate) fn lines(&self) -> String {
        if let [before @ Some(_), after @ Some(_)] = self.objects() {
            return match quoin_kubernetes::diff(before, after).as_str() {
                "" => "  (the same, apart from managedFields, encoding or lease)\n".to_owned(),
                hunks => hunks.lines().map(hunk_line).collect(),
            };
        }
        let removed = self.before.iter().map(|it| it.lines('-'));
        removed
            .chain(self.after.iter().map(|it| it.lines('+')))
            .collect()
    }

    fn objects(&self) -> [Option<&Object>; 2] {
        [&self.before, &self.after].map(|side| side.as_ref()?.object())
    }
}

fn hunk_line(line: &str) -> String {
    match line.char_indices().nth(CONTEXT_CHARACTERS_MAX) {
        Some((end, _)) if line.starts_with(' ') => format!("  {}...\n", &line[..end]),
        _ => format!("  {line}\n"),
    }
}
