//! Reads the rules of a `Choice` state. The names of the 39 operators are built from a type, a relation, and `Path`.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;

use serde_json::Value;

use super::object::{Field, Object};
use super::parser::Parser;
use super::{Kind, Rule};
use crate::expression::{Condition, Operand, Path, Relation, Test, Type};

const TYPES: [(&str, Type); 5] = [
    ("String", Type::String),
    ("Numeric", Type::Numeric),
    ("Boolean", Type::Boolean),
    ("Timestamp", Type::Timestamp),
    ("Null", Type::Null),
];

const RELATIONS: [(&str, Relation); 5] = [
    ("Equals", Relation::Equals),
    ("LessThan", Relation::LessThan),
    ("LessThanEquals", Relation::LessThanEquals),
    ("GreaterThan", Relation::GreaterThan),
    ("GreaterThanEquals", Relation::GreaterThanEquals),
];

enum Operator {
    And,
    Or,
    Not,
    IsPresent,
    Is(Type),
    Matches,
    Compare(Type, Relation),
    ComparePath(Type, Relation),
}

impl Parser<'_> {
    pub(super) fn choice(&mut self, object: &mut Object) -> Option<Kind> {
        let choices = self.required(object, "Choices")?;
        let rules = self.items(choices, 1, |parser, rule| parser.object(rule, Self::rule));
        Some(Kind::Choice { rules, default: object.take("Default").and_then(|field| self.target(field)) })
    }

    fn rule(&mut self, object: &mut Object) -> Option<Rule> {
        let next = self.required(object, "Next").and_then(|field| self.target(field));
        let (assign, output) = (self.assign(object), self.output(object));
        let test = if self.is_jsonata() { self.condition(object) } else { self.test(object) };
        Some(Rule { condition: Condition(test?), next: next?, assign, output })
    }

    fn condition(&mut self, object: &mut Object) -> Option<Test> {
        let field = self.required(object, "Condition")?;
        let test = match field.value {
            Value::Bool(holds) => Some(Test::Constant(*holds)),
            Value::String(text) => self.jsonata(text, &field.at).map(Test::Jsonata),
            _ => None,
        };
        self.demand(test, &field.at, "Expected a boolean or a JSONata expression")
    }

    fn test(&mut self, object: &mut Object) -> Option<Test> {
        let mut operators: Vec<_> = object.fields.keys().filter_map(|name| Some((name, operator(name)?))).collect();
        let only = operators.pop().filter(|_| operators.is_empty());
        let message =
            "A rule needs exactly one of 'And', 'Or', 'Not' and the comparison operators, such as 'StringEquals'";
        let (name, operator) = self.demand(only, &object.at, message)?;
        let field = object.take(name)?;
        let nested = |parser: &mut Self, field: Field| parser.object(field, Self::test);
        Some(match operator {
            Operator::And => Test::And(self.items(field, 1, nested)),
            Operator::Or => Test::Or(self.items(field, 1, nested)),
            Operator::Not => Test::Not(Box::new(nested(self, field)?)),
            Operator::IsPresent => Test::IsPresent(self.variable(object)?, self.boolean(&field)?),
            Operator::Is(kind) => Test::Is(self.variable(object)?, kind, self.boolean(&field)?),
            Operator::Matches => Test::Matches(self.variable(object)?, self.string(&field)?.into()),
            Operator::ComparePath(kind, relation) => {
                Test::Compare(self.variable(object)?, kind, relation, Operand::Path(self.path(&field)?))
            }
            Operator::Compare(kind, relation) => {
                if !kind.includes(field.value) {
                    let message = match kind {
                        Type::Timestamp => "String does not match RFC3339 timestamp".into(),
                        _ => format!("Expected value of type [{}]", format!("{kind:?}").to_uppercase()),
                    };
                    self.refuse(&field.at, &message);
                }
                Test::Compare(self.variable(object)?, kind, relation, Operand::Constant(field.value.clone()))
            }
        })
    }

    fn variable(&mut self, object: &mut Object) -> Option<Path> {
        let field = self.required(object, "Variable")?;
        self.path(&field)
    }
}

fn operator(name: &str) -> Option<Operator> {
    Some(match name {
        "And" => Operator::And,
        "Or" => Operator::Or,
        "Not" => Operator::Not,
        "IsPresent" => Operator::IsPresent,
        "StringMatches" => Operator::Matches,
        _ if name.starts_with("Is") => Operator::Is(TYPES.iter().find(|(word, _)| *word == &name[2..])?.1),
        _ => {
            let (kind, rest) = TYPES.iter().find_map(|(word, kind)| Some((*kind, name.strip_prefix(word)?)))?;
            let plain = rest.strip_suffix("Path");
            let relation = RELATIONS.iter().find(|(word, _)| *word == plain.unwrap_or(rest))?.1;
            if kind == Type::Null || (kind == Type::Boolean && relation != Relation::Equals) {
                return None;
            }
            if plain.is_some() { Operator::ComparePath(kind, relation) } else { Operator::Compare(kind, relation) }
        }
    })
}
