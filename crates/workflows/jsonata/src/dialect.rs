//! What AWS forbids in JSONata. An expression has no input document, so at its top level it must not use `$` or the name of a
//! field, and it must not use `$$` anywhere. `$eval` is missing, and so are the operators that came after JSONata 2.0.6.
//!
//! Source: "Transforming data with JSONata" in the developer guide of AWS Step Functions.

use jsonata_core::ast::{AstNode, BinaryOp, Stage};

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
