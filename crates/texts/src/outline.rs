//! Lists the parts of a Fluent pattern, across all of its variants. The build script uses it too.

use std::collections::BTreeSet;

use fluent_syntax::ast::{Expression, InlineExpression, Pattern, PatternElement, VariantKey};

#[derive(Default)]
pub(crate) struct Outline<'a> {
    pub(crate) variables: BTreeSet<&'a str>,
    pub(crate) terms: BTreeSet<&'a str>,
    /// The functions and other messages that it refers to.
    pub(crate) references: BTreeSet<&'a str>,
    /// The names of its variants.
    pub(crate) keys: BTreeSet<&'a str>,
    /// All of its literal text.
    pub(crate) text: String,
}

impl<'a> Outline<'a> {
    pub(crate) fn new(pattern: &Pattern<&'a str>) -> Self {
        let mut outline = Self::default();
        outline.pattern(pattern);
        outline
    }

    fn pattern(&mut self, pattern: &Pattern<&'a str>) {
        for element in &pattern.elements {
            match element {
                PatternElement::TextElement { value } => self.text.push_str(value),
                PatternElement::Placeable { expression } => self.expression(expression),
            }
        }
    }

    fn expression(&mut self, expression: &Expression<&'a str>) {
        match expression {
            Expression::Inline(inline) => self.inline(inline),
            Expression::Select { selector, variants } => {
                self.inline(selector);
                for variant in variants {
                    if let VariantKey::Identifier { name } = variant.key {
                        self.keys.insert(name);
                    }
                    self.pattern(&variant.value);
                }
            }
        }
    }

    fn inline(&mut self, inline: &InlineExpression<&'a str>) {
        match inline {
            InlineExpression::StringLiteral { value }
            | InlineExpression::NumberLiteral { value } => self.text.push_str(value),
            InlineExpression::VariableReference { id } => self.variables.extend([id.name]),
            InlineExpression::TermReference { id, .. } => self.terms.extend([id.name]),
            InlineExpression::FunctionReference { id, .. }
            | InlineExpression::MessageReference { id, .. } => self.references.extend([id.name]),
            InlineExpression::Placeable { expression } => self.expression(expression),
        }
    }
}
