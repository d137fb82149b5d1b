//! The declaration of a PL/pgSQL procedure. This crate stores its types, defaults and body as unparsed text.

use crate::ddl::Position;

/// The parameters and the body of a procedure. Comparisons ignore source positions.
#[derive(Clone, Debug)]
pub struct Plpgsql {
    /// The parameter list as written, with its parentheses.
    pub parameter_list: String,
    pub parameters: Vec<ParameterDecl>,
    /// The body, without its quotes.
    pub body: Fragment,
    pub origin: Origin,
}

impl PartialEq for Plpgsql {
    fn eq(&self, other: &Plpgsql) -> bool {
        self.parameter_list == other.parameter_list && self.body.text == other.body.text
    }
}

impl Plpgsql {
    /// Returns the parameters that a caller passes.
    pub fn inputs(&self) -> impl Iterator<Item = &ParameterDecl> {
        self.parameters.iter().filter(|parameter| parameter.mode != ParameterMode::Out)
    }
}

/// The text that the positions of a declaration refer to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// DDL that the server generated, in which positions mean nothing to the user.
    Catalog,
    /// DDL that a client sent.
    Request,
    /// A schema file. Includes have shifted its lines by `lines_before`.
    File { name: String, lines_before: u32 },
}

/// A piece of source text and the position of its first character.
#[derive(Clone, Debug)]
pub struct Fragment {
    pub text: String,
    pub at: Position,
}

/// A parameter: `[mode] [name] type [DEFAULT expression]`.
#[derive(Clone, Debug)]
pub struct ParameterDecl {
    /// The name, in lower case unless it is quoted. An unnamed parameter is called `$1`, `$2` and so on.
    pub name: String,
    pub mode: ParameterMode,
    pub type_name: Fragment,
    pub default: Option<Fragment>,
}

/// The direction in which a parameter is passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterMode {
    In,
    Out,
    InOut,
}

impl ParameterDecl {
    /// Returns the type without modifiers and aliases, by which `DROP PROCEDURE` identifies a procedure.
    pub(crate) fn type_identity(&self) -> String {
        const ALIASES: [(&str, &[&str]); 11] = [
            ("int2", &["smallint"]),
            ("int4", &["int", "integer"]),
            ("int8", &["bigint"]),
            ("bool", &["boolean"]),
            ("numeric", &["decimal"]),
            ("float4", &["real"]),
            ("float8", &["float", "double precision"]),
            ("varchar", &["character varying"]),
            ("time", &["time without time zone"]),
            ("timestamp", &["timestamp without time zone"]),
            ("timestamptz", &["timestamp with time zone"]),
        ];

        let text = &self.type_name.text;
        let words = crate::lexer::Lexer::new(text).filter(|token| token.kind == crate::lexer::Kind::Word);
        let name = Vec::from_iter(words.map(|word| word.value())).join(" ");

        let known = ALIASES.iter().find(|(_, aliases)| aliases.contains(&name.as_str()));
        let canonical = known.map_or(name, |(name, _)| name.to_string());
        if text.ends_with(']') { canonical + "[]" } else { canonical }
    }
}
