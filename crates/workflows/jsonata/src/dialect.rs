//! What AWS forbids in JSONata. An expression has no input document, so at its top level it must not use `$` or the name of a
//! field, and it must not use `$$` anywhere. `$eval` is missing, and so are the operators that came after JSONata 2.0.6.
//! A new definition must also call only functions that exist, and have only regular expressions that JavaScript has.
//!
//! Source: "Transforming data with JSONata" in the developer guide of AWS Step Functions.

use std::collections::BTreeSet;

use jsonata_core::ast::{AstNode, BinaryOp, Stage};

use crate::{functions, patterns, standard};

/// What `$` is at a place in an expression.
#[derive(Clone, Copy, PartialEq)]
enum Focus {
    Nothing,
    /// An item of a path, a filter, a sort or a transformation.
    Item,
}

/// The error is the reason.
pub(crate) fn check(expression: &mut AstNode) -> Result<(), String> {
    let mut open = vec![(expression, Focus::Nothing)];
    while let Some((node, focus)) = open.pop() {
        let at_top =
            |what: &str| Err(format!("Reference to '{what}' at the top level is not supported: use $states.input"));
        match &*node {
            AstNode::ParentVariable(_) => {
                return Err("Reference to '$$' is not supported: use $states.context".into());
            }
            AstNode::Variable(name) | AstNode::Function { name, .. } if name == "eval" => {
                return Err("The function $eval is not supported: use $parse to read JSON".into());
            }
            AstNode::Variable(name) if name.is_empty() && focus == Focus::Nothing => return at_top("$"),
            AstNode::Name(name) if focus == Focus::Nothing => return at_top(name),
            AstNode::Wildcard | AstNode::Descendant if focus == Focus::Nothing => return at_top("*"),
            AstNode::Binary { op: BinaryOp::Coalesce | BinaryOp::Default, .. } => {
                return Err(
                    "The operators '??' and '?:' are not part of JSONata 2.0.6: use '$exists(a) ? a : b'".into()
                );
            }
            _ => {}
        }
        let (same, inner) = children(node);
        open.extend(same.into_iter().map(|node| (node, focus)));
        open.extend(inner.into_iter().map(|node| (node, Focus::Item)));
    }
    Ok(())
}

/// Refuses what could never run on AWS. Only new definitions are checked: in a stored one, it may lie on a way that is never taken.
pub(crate) fn check_new(expression: &mut AstNode) -> Result<(), String> {
    let mut survey = Survey::default();
    visit(expression, &mut |node| survey.note(node));
    let is_provided = |name: &str| standard::has(name) || functions::is_added(name);
    // A variable of the workflow holds JSON, so it is never a function. `$` may be one.
    let is_unknown = |name: &&String| !name.is_empty() && !survey.bound.contains(*name) && !is_provided(name);
    if let Some(name) = survey.called.iter().find(is_unknown) {
        return Err(format!("T1006: The function ${name} does not exist"));
    }
    // A field can be a function only in an object that the expression has built.
    if let Some(name) = survey.called_fields.difference(&survey.strings).find(|name| is_provided(name)) {
        return Err(format!("T1005: '{name}' is not a function. Did you mean ${name}?"));
    }
    if survey.range_count > survey.bracketed_range_count {
        return Err("S0201: A range must stand in brackets, as in [1..5]".into());
    }
    survey.flaw.map_or(Ok(()), Err)
}

/// What [`check_new`] has seen in an expression. It ignores scopes, so it never refuses too much.
#[derive(Default)]
struct Survey {
    called: BTreeSet<String>,
    bound: BTreeSet<String>,
    called_fields: BTreeSet<String>,
    strings: BTreeSet<String>,
    range_count: usize,
    bracketed_range_count: usize,
    flaw: Option<String>,
}

impl Survey {
    fn note(&mut self, node: &AstNode) {
        let is_range = |node: &&AstNode| matches!(node, AstNode::Binary { op: BinaryOp::Range, .. });
        match node {
            AstNode::Regex { pattern, flags } if self.flaw.is_none() => {
                self.flaw = patterns::compile(pattern, flags).err()
            }
            AstNode::Function { name, is_builtin: true, .. } => drop(self.called.insert(name.clone())),
            AstNode::Function { name, .. } => drop(self.called_fields.insert(name.clone())),
            AstNode::String(text) => drop(self.strings.insert(text.clone())),
            AstNode::Lambda { params, .. } => self.bound.extend(params.iter().cloned()),
            AstNode::Path { steps } => self.bound.extend(steps.iter().filter_map(|step| step.focus.clone())),
            AstNode::Array(items) | AstNode::ArrayGroup(items) => {
                self.bracketed_range_count += items.iter().filter(is_range).count();
            }
            AstNode::Binary { op, lhs, rhs } => match (op, &**lhs, &**rhs) {
                (BinaryOp::Range, ..) => self.range_count += 1,
                (BinaryOp::ColonEqual, AstNode::Variable(name), _) => drop(self.bound.insert(name.clone())),
                (BinaryOp::ColonEqual, ..) => self.flaw = Some("S0212: The left side of := must be a variable".into()),
                (BinaryOp::ChainPipe, _, AstNode::Variable(name)) => drop(self.called.insert(name.clone())),
                _ => {} // its operands are seen by themselves
            },
            _ => {} // the parser has refused all that can be wrong with it
        }
    }
}

/// Calls `visitor` with each node, and then goes on to the parts that the node has by then.
pub(crate) fn visit(expression: &mut AstNode, visitor: &mut dyn FnMut(&mut AstNode)) {
    let mut open = vec![expression];
    while let Some(node) = open.pop() {
        visitor(node);
        let (same, inner) = children(node);
        open.extend(same.into_iter().chain(inner));
    }
}

/// The parts of a node: those in which `$` is what it is around the node, and those in which it is an item.
pub(crate) fn children(node: &mut AstNode) -> (Vec<&mut AstNode>, Vec<&mut AstNode>) {
    let (mut same, mut inner): (Vec<&mut AstNode>, Vec<&mut AstNode>) = (Vec::new(), Vec::new());
    match node {
        AstNode::Path { steps } => {
            for (index, step) in steps.iter_mut().enumerate() {
                if index == 0 { &mut same } else { &mut inner }.push(&mut step.node);
                inner.extend(step.stages.iter_mut().filter_map(|stage| match stage {
                    Stage::Filter(filter) => Some(&mut **filter),
                    Stage::KeepArray | Stage::Index(_) => None,
                }));
            }
        }
        AstNode::Binary { lhs, rhs, .. } => same.extend([&mut **lhs, rhs]),
        AstNode::Unary { operand: only, .. }
        | AstNode::Lambda { body: only, .. }
        | AstNode::FunctionApplication(only) => same.push(only),
        AstNode::Function { args: all, .. } | AstNode::Array(all) | AstNode::Block(all) | AstNode::ArrayGroup(all) => {
            same.extend(all)
        }
        AstNode::Call { procedure, args } => same.extend(args.iter_mut().chain([&mut **procedure])),
        AstNode::Object(pairs) => same.extend(pairs.iter_mut().flat_map(|(name, value)| [name, value])),
        AstNode::Conditional { condition, then_branch, else_branch } => {
            same.extend([&mut **condition, then_branch].into_iter().chain(else_branch.as_deref_mut()));
        }
        AstNode::ObjectTransform { input, pattern } => {
            same.push(input);
            inner.extend(pattern.iter_mut().flat_map(|(name, value)| [name, value]));
        }
        AstNode::Sort { input, terms } => {
            same.push(input);
            inner.extend(terms.iter_mut().map(|(term, _)| term));
        }
        AstNode::Transform { location, update, delete } => {
            inner.extend([&mut **location, update].into_iter().chain(delete.as_deref_mut()))
        }
        _ => {} // a leaf
    }
    (same, inner)
}
