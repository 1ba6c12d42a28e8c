//! The rules that turn a Kerberos principal into a user name, in the syntax of Kafka's
//! `sasl.kerberos.principal.to.local.rules`.

use crate::substitution::{Substitution, anchored, from_java};
use regex::bytes::Regex;
use std::fmt;
use std::str::FromStr;

const DEFAULT: &str = "DEFAULT";
const SYNTAX: &str = "write DEFAULT, or RULE:[n:format](pattern)s/from/to/ with an optional g and /L or /U";

/// A list of rules, of which the first that matches applies.
#[derive(Clone, Debug)]
pub struct KerberosRules {
    text: String,
    /// `None` is `DEFAULT`: the first component of a principal in the default realm.
    rules: Vec<Option<Rule>>,
}

#[derive(Clone, Debug)]
struct Rule {
    components: usize,
    /// `$0` is the realm, and `$1` and `$2` are the components.
    format: String,
    filter: Option<Regex>,
    substitution: Option<Substitution>,
    change_case: fn(&str) -> String,
}

impl KerberosRules {
    /// The user name; `None` if no rule matches, or the result cannot name a user.
    pub fn apply(&self, principal: &str, default_realm: &str) -> Option<String> {
        let (name, realm) = principal.split_once('@')?;
        let parts = Vec::from_iter(std::iter::once(realm).chain(name.split('/')));
        // The library escapes a separator within a component, and the name is then ambiguous.
        if parts.len() > 3 || realm.contains(['@', '/']) || principal.contains('\\') {
            return None;
        }
        let user = self.rules.iter().find_map(|rule| match rule {
            Some(rule) => rule.apply(&parts),
            None => (realm == default_realm && !realm.is_empty()).then(|| parts[1].to_owned()),
        })?;
        let is_invalid = matches!(user.as_str(), "" | "*" | "ANONYMOUS")
            || user.contains(['/', '@'])
            || user.contains(char::is_control);
        (!is_invalid).then_some(user)
    }
}

impl Rule {
    fn parse(text: &str) -> Result<Option<Rule>, String> {
        if text == DEFAULT {
            return Ok(None);
        }
        let (head, mut rest) =
            text.strip_prefix("RULE:[").and_then(|body| body.split_once(']')).ok_or(SYNTAX)?;
        let (components, format) = head.split_once(':').ok_or(SYNTAX)?;
        let components = usize::from(components.parse::<u8>().map_err(|_| SYNTAX)?);
        expand(format, &vec![""; components + 1])
            .ok_or("its format names a component that it does not have")?;
        let mut filter = None;
        if let Some(body) = rest.strip_prefix('(') {
            let (pattern, after) = body.split_once(')').ok_or(SYNTAX)?;
            filter = Some(anchored(&from_java(pattern)?)?);
            rest = after;
        }
        let mut substitution = None;
        if let Some(body) = rest.strip_prefix("s/") {
            let (from, body) = body.split_once('/').ok_or(SYNTAX)?;
            let (to, after) = body.split_once('/').ok_or(SYNTAX)?;
            substitution = Some(Substitution::new(&from_java(from)?, to, after.starts_with('g'))?);
            rest = after.strip_prefix('g').unwrap_or(after);
        }
        let change_case: fn(&str) -> String = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => str::to_owned,
            "L" => str::to_lowercase,
            "U" => str::to_uppercase,
            _ => return Err(SYNTAX.to_owned()),
        };
        Ok(Some(Rule { components, format: format.to_owned(), filter, substitution, change_case }))
    }

    fn apply(&self, parts: &[&str]) -> Option<String> {
        let name = expand(&self.format, parts).filter(|_| parts.len() == self.components + 1)?;
        if self.filter.as_ref().is_some_and(|filter| !filter.is_match(name.as_bytes())) {
            return None;
        }
        let name = match &self.substitution {
            // An empty name refuses the principal, where `None` would try the next rule.
            Some(substitution) => substitution.apply(&name).unwrap_or_default(),
            None => name,
        };
        Some((self.change_case)(&name))
    }
}

fn expand(format: &str, parts: &[&str]) -> Option<String> {
    let mut pieces = format.split('$');
    let mut name = pieces.next()?.to_owned();
    for piece in pieces {
        let (number, literal) = piece.split_at(piece.bytes().take_while(u8::is_ascii_digit).count());
        name.extend([parts.get(number.parse::<usize>().ok()?)?, literal]);
    }
    Some(name)
}

impl FromStr for KerberosRules {
    type Err = String;

    fn from_str(text: &str) -> Result<KerberosRules, String> {
        let parse = |(rule, number): (&str, usize)| {
            Rule::parse(rule.trim()).map_err(|cause| format!("has an invalid rule number {number}: {cause}"))
        };
        let rules = text.split(',').zip(1..).map(parse).collect::<Result<_, _>>()?;
        Ok(KerberosRules { text: text.trim().to_owned(), rules })
    }
}

impl Default for KerberosRules {
    fn default() -> KerberosRules {
        KerberosRules { text: DEFAULT.to_owned(), rules: vec![None] }
    }
}

impl PartialEq for KerberosRules {
    fn eq(&self, other: &KerberosRules) -> bool {
        self.text == other.text
    }
}

impl Eq for KerberosRules {}

impl fmt::Display for KerberosRules {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_give_the_results_of_kafka() {
        for (rules, principal, user) in [
            ("DEFAULT", "app/h1@A.TEST", Some("app")),
            ("DEFAULT", "app@B.TEST", None),
            (r"RULE:[1:$1@$0](\p{Alpha}+@\QB.TEST\E$)s/@\QB.TEST\E$//", "app@B.TEST", Some("app")),
            (r"RULE:[1:$1@$0](.*@\QB.TEST\E)s/@.*//", "app@BxTEST", None),
            ("DEFAULT", "a/b/c@A.TEST", None),
            ("DEFAULT", r"app\@B.TEST@A.TEST", None),
            (r"RULE:[1:$1@$0](.*@B\.TEST)s/@.*///L", "App@B.TEST", Some("app")),
            (r"RULE:[1:$1@$0](.*@B\.TEST)s/@.*//, DEFAULT", "App@A.TEST", Some("App")),
            ("RULE:[2:$1-$2]/U", "app/h1@B.TEST", Some("APP-H1")),
            ("RULE:[2:$1]", "app@A.TEST", None),
            ("RULE:[1:$1]s/p/x/", "app@B.TEST", Some("axp")),
            ("RULE:[1:$1]s/(p)/$1x/g/U", "app@B.TEST", Some("APXPX")),
            ("RULE:[1:$1@$0],DEFAULT", "app@A.TEST", None),
        ] {
            assert_eq!(
                rules.parse::<KerberosRules>().unwrap().apply(principal, "A.TEST").as_deref(),
                user,
                "{rules}"
            );
        }
    }

    #[test]
    fn a_rule_that_would_fail_at_a_login_is_refused() {
        for rules in [
            "",
            "RULE:[1:$2]",
            "RULE:[1:$1](.*+p)",
            "RULE:[1:$1]([[:alpha:]]+)",
            "RULE:[1:$]",
            "RULE:[1:$1]s/a/$1/",
            "RULE:[1:$1](",
            "RULE:^CN=(.*)$/$1/",
        ] {
            assert!(rules.parse::<KerberosRules>().is_err(), "{rules}");
        }
    }
}
