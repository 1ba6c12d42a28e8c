//! The rules that turn a certificate's name into a user name, in the syntax of Kafka's
//! `ssl.principal.mapping.rules`.

use crate::substitution::{Substitution, anchored};
use regex::bytes::Regex;
use std::fmt;
use std::str::FromStr;

const DEFAULT: &str = "DEFAULT";

/// A list of `RULE:pattern/replacement/[LU]` and `DEFAULT`. The first rule whose pattern matches the whole
/// name applies.
#[derive(Clone, Debug)]
pub struct PrincipalRules {
    text: String,
    /// `None` is `DEFAULT`, which keeps the name.
    rules: Vec<Option<Rule>>,
}

#[derive(Clone, Debug)]
struct Rule {
    anchored: Regex,
    substitution: Substitution,
    change_case: fn(&str) -> String,
}

impl PrincipalRules {
    /// The user name; `None` if no rule matches, or the result cannot name a user.
    pub fn apply(&self, name: &str) -> Option<String> {
        let matches =
            |rule: &&Option<Rule>| rule.as_ref().is_none_or(|rule| rule.anchored.is_match(name.as_bytes()));
        let user = match self.rules.iter().find(matches)? {
            Some(rule) => (rule.change_case)(&rule.substitution.apply(name)?),
            None => name.to_owned(),
        };
        (!matches!(user.as_str(), "" | "*") && !user.contains('\0')).then_some(user)
    }
}

impl Default for PrincipalRules {
    fn default() -> PrincipalRules {
        PrincipalRules { text: DEFAULT.to_owned(), rules: vec![None] }
    }
}

impl PartialEq for PrincipalRules {
    fn eq(&self, other: &PrincipalRules) -> bool {
        self.text == other.text
    }
}

impl Eq for PrincipalRules {}

impl fmt::Display for PrincipalRules {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.text)
    }
}

impl FromStr for PrincipalRules {
    type Err = String;

    fn from_str(text: &str) -> Result<PrincipalRules, String> {
        let is_separator = |char: char| char == ',' || char.is_whitespace();
        let mut rest = text.trim_matches(is_separator);
        let mut rules = Vec::new();
        while !rest.is_empty() || rules.is_empty() {
            let number = rules.len() + 1;
            rules.push(
                Rule::take(&mut rest)
                    .map_err(|cause| format!("has an invalid rule number {number}: {cause}"))?,
            );
            rest = rest.trim_start_matches(is_separator);
        }
        Ok(PrincipalRules { text: text.trim().to_owned(), rules })
    }
}

impl Rule {
    fn take(rest: &mut &str) -> Result<Option<Rule>, String> {
        const SYNTAX: &str =
            "write DEFAULT, or RULE:pattern/replacement/ with an optional L or U, and escape other slashes";
        let Some(body) = rest.strip_prefix("RULE:") else {
            return if take_to_comma(rest) == DEFAULT { Ok(None) } else { Err(SYNTAX.to_owned()) };
        };
        let (pattern, body) = split_at_slash(body).ok_or(SYNTAX)?;
        let (replacement, body) = split_at_slash(body).ok_or(SYNTAX)?;
        *rest = body;
        let change_case: fn(&str) -> String = match take_to_comma(rest) {
            "" => str::to_owned,
            "L" => str::to_lowercase,
            "U" => str::to_uppercase,
            _ => return Err(SYNTAX.to_owned()),
        };
        Ok(Some(Rule {
            anchored: anchored(pattern)?,
            substitution: Substitution::new(pattern, replacement, true)?,
            change_case,
        }))
    }
}

fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|char| {
        let is_end = char == '/' && !is_escaped;
        is_escaped = char == '\\' && !is_escaped;
        is_end
    })
}

fn take_to_comma<'a>(rest: &mut &'a str) -> &'a str {
    let word;
    (word, *rest) = rest.split_once(',').unwrap_or((rest, ""));
    word.trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_mapped_as_in_kafka() {
        let several = "RULE:^CN=(.*?),OU=Services.*$/$1/L,\n RULE:^CN=(.*?),O=(.*?)$/$1@$2/U , DEFAULT,";
        for (rules, name, user) in [
            (several, "CN=Billing,OU=Services,O=Example", Some("billing")),
            (several, "CN=Zoë,O=Example", Some("ZOË@EXAMPLE")),
            (several, "CN=app", Some("CN=app")),
            ("DEFAULT,RULE:CN=(.*)/$1/", "CN=app", Some("CN=app")),
            (r"RULE:CN=(\w+)/$1/", "CN=app,O=Example", None),
            (r"RULE:^CN=((\\,|[^,])+).*/$1/", r"CN=Doe\, Jo,O=Example", Some(r"Doe\, Jo")),
            (r"RULE:.*CN[\s]?=[\s]?([a-z]{1,9})?.*/$1_svc/", "OU=a,CN=app,O=b", Some("app_svc")),
            (r"RULE:(?i)^cn=(?<name>.*)$/\$${name}-$13/", "CN=a", Some("$a-a3")),
            (
                r"RULE:^spiffe:\/\/example\/ns\/(.*)\/sa\/(.*)$/$1\/$2/",
                "spiffe://example/ns/a/sa/b",
                Some("a/b"),
            ),
            ("RULE:.*/x/", "CN=app", Some("xx")),
            ("RULE:CN=(.*)/$1/,DEFAULT", "CN=*", None),
            ("RULE:CN=(x)?.*/$1/", "CN=app", None),
        ] {
            assert_eq!(rules.parse::<PrincipalRules>().unwrap().apply(name).as_deref(), user, "{rules}");
        }
    }

    #[test]
    fn no_edit_of_a_rule_causes_a_panic_or_an_unusable_name() {
        let rules = r"RULE:(?<n>.)(.*?)\/?/${n}$21\$/L,DEFAULT";
        let mut mapped = 0;
        for (from, to) in
            (0..=rules.len()).flat_map(|at| [0, 1, 3].map(|cut| (at, rules.len().min(at + cut))))
        {
            for inserted in
                ["", "\\", "/", ",", "$", "{", "(", ")", "|", "*", "é", "\0", "99999999999999999999"]
            {
                let Ok(edited) = [&rules[..from], inserted, &rules[to..]].concat().parse::<PrincipalRules>()
                else {
                    continue;
                };
                for user in ["", "*", "é", "CN=é/"].into_iter().filter_map(|name| edited.apply(name)) {
                    assert!(!user.is_empty() && user != "*" && !user.contains('\0'), "{edited}");
                    mapped += 1;
                }
            }
        }
        assert!(mapped > 100);
    }

    #[test]
    fn an_invalid_rule_is_refused_with_its_number_and_cause() {
        for (rules, cause) in [
            ("", "number 1"),
            ("DEFAULT,default", "number 2"),
            ("RULE:CN=(.*)/$1", "RULE:pattern/replacement/"),
            ("RULE:spiffe://(.*)/$1/", "escape"),
            ("RULE:CN=(.*)/$2/", "a group that the pattern lacks"),
            ("RULE:a)|(b/x/", "unopened group"),
            ("RULE:(?!CN=a).*/x/", "look-around"),
            ("RULE:(a{999}){999}/x/", "size limit"),
        ] {
            let error = rules.parse::<PrincipalRules>().unwrap_err();
            assert!(error.contains(cause), "{rules}: {error}");
        }
    }
}
