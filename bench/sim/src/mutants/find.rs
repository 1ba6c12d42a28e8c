//! Generates the mutants of a Rust source file. It works on syntax only; mutants that fail to type-check are
//! dropped later.

use std::ops::Range;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{BinOp, Block, Expr, Pat, ReturnType, Signature, Stmt, Type, UnOp};

/// One small change to the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mutant {
    /// The enclosing function.
    pub function: String,
    /// The byte range that it changes.
    pub range: Range<usize>,
    /// The 1-based line where the range starts.
    pub line: usize,
    /// The change.
    pub change: Change,
}

impl Mutant {
    /// A one-line description that is unaffected by changes to other code.
    pub fn what(&self, text: &str) -> String {
        let flat = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        let here = flat(&text[self.range.clone()]);
        let what = match &self.change {
            Change::Instead(other) => format!("`{here}` is `{}`", flat(other)),
            Change::LeftOut => format!("`{here}` is left out"),
            Change::Never => format!("`{here}` never holds"),
            Change::ArmLeftOut => format!("the arm `{here}` is left out"),
        };
        format!("{}: {what}", self.function)
    }
}

/// The kinds of change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Replaces the expression with this one.
    Instead(String),
    /// Removes the statement.
    LeftOut,
    /// Makes a condition with a `let` always false.
    Never,
    /// Disables the match arm with this pattern, so that the wildcard arm is taken.
    ArmLeftOut,
}

/// Pairs of methods with the same signature.
const PAIRS: [(&str, &str); 3] = [("min", "max"), ("any", "all"), ("first", "last")];

/// Calls that only count events: no invariant depends on them.
const COUNTER_CALL: &str = "recovery_paths::record(";

/// All mutants of a file, outer ones before those nested in them.
///
/// # Errors
/// The text is not valid Rust.
pub fn find(text: &str) -> Result<Vec<Mutant>, String> {
    let file = syn::parse_file(text).map_err(|error| error.to_string())?;
    let mut finder = Finder { text, function: String::new(), found: Vec::new() };
    finder.visit_file(&file);
    Ok(finder.found)
}

struct Finder<'t> {
    text: &'t str,
    function: String,
    found: Vec<Mutant>,
}

impl Finder<'_> {
    fn add(&mut self, at: &impl Spanned, change: Change) {
        let span = at.span();
        let (range, line) = (span.byte_range(), span.start().line);
        let mutant = Mutant { function: self.function.clone(), range, line, change };
        // Two rules may produce the same mutant.
        if !self.found.contains(&mutant) {
            self.found.push(mutant);
        }
    }

    fn source(&self, of: &impl Spanned) -> &str {
        &self.text[of.span().byte_range()]
    }

    /// Negates a condition, or makes it always false if it binds names.
    fn decides(&mut self, condition: &Expr) {
        match binds(condition) {
            true => self.add(condition, Change::Never),
            false => self.add(condition, Change::Instead(self.negated(condition))),
        }
    }

    fn negated(&self, condition: &Expr) -> String {
        match condition {
            Expr::Unary(not) if matches!(not.op, UnOp::Not(_)) => self.source(&not.expr).to_string(),
            Expr::Binary(binary) => match opposite(&binary.op) {
                Some(other) => self.with_operator(binary, other),
                None => format!("!({})", self.source(condition)),
            },
            _ => format!("!({})", self.source(condition)),
        }
    }

    fn with_operator(&self, binary: &syn::ExprBinary, operator: &str) -> String {
        let (left, right) = (self.source(&binary.left), self.source(&binary.right));
        match &*binary.left {
            // `a as u64 < b` would parse as the start of generic arguments.
            Expr::Cast(_) => format!("({left}) {operator} {right}"),
            _ => format!("{left} {operator} {right}"),
        }
    }

    /// Mutates the last expression of a block that returns `()`.
    fn ends_in_effect(&mut self, block: &Block) {
        if let Some(Stmt::Expr(last, semicolon)) = block.stmts.last()
            && (semicolon.is_none() || leaves(last))
        {
            self.effect(last, &block.stmts.last());
        }
    }

    /// Mutates an expression whose value is unused; `whole` includes its semicolon.
    fn effect(&mut self, expr: &Expr, whole: &impl Spanned) {
        match expr {
            Expr::If(branch) => {
                self.ends_in_effect(&branch.then_branch);
                if let Some((_, other)) = &branch.else_branch {
                    self.effect(other, other);
                }
            }
            Expr::Match(choice) => choice.arms.iter().for_each(|arm| self.effect(&arm.body, &arm.body)),
            Expr::Block(block) => self.ends_in_effect(&block.block),
            Expr::ForLoop(again) => self.ends_in_effect(&again.body),
            Expr::While(again) => self.ends_in_effect(&again.body),
            Expr::Loop(again) => self.ends_in_effect(&again.body),
            Expr::Call(_) | Expr::MethodCall(_) | Expr::Await(_) | Expr::Try(_) | Expr::Assign(_)
                if !self.source(expr).starts_with(COUNTER_CALL) =>
            {
                self.add(whole, Change::LeftOut);
            }
            Expr::Binary(binary) if compound(&binary.op).is_some() => self.add(whole, Change::LeftOut),
            _ if leaves(expr) => self.add(whole, Change::LeftOut),
            _ => {}
        }
    }

    fn function(&mut self, signature: &Signature, block: &Block) {
        self.function = signature.ident.to_string();
        match &signature.output {
            ReturnType::Default => self.ends_in_effect(block),
            ReturnType::Type(_, of) if matches!(&**of, Type::Path(of) if of.path.is_ident("bool")) => {
                if let Some(Stmt::Expr(last, None)) = block.stmts.last()
                    && !matches!(last, Expr::If(_) | Expr::Match(_))
                {
                    self.add(last, Change::Instead(self.negated(last)));
                }
            }
            ReturnType::Type(..) => {}
        }
    }
}

impl<'ast> Visit<'ast> for Finder<'_> {
    fn visit_item(&mut self, item: &'ast syn::Item) {
        let (attributes, constant) = match item {
            syn::Item::Mod(of) => (&of.attrs[..], false),
            syn::Item::Fn(of) => (&of.attrs[..], of.sig.constness.is_some()),
            syn::Item::Impl(of) => (&of.attrs[..], false),
            syn::Item::Const(_) | syn::Item::Static(_) => return,
            _ => (&[][..], false),
        };
        if !constant && !attributes.iter().any(is_for_tests) {
            visit::visit_item(self, item);
        }
    }

    fn visit_item_fn(&mut self, of: &'ast syn::ItemFn) {
        self.function(&of.sig, &of.block);
        visit::visit_item_fn(self, of);
    }

    fn visit_impl_item_fn(&mut self, of: &'ast syn::ImplItemFn) {
        // A `const fn` cannot read the run-time switch, and no invariant depends on formatting.
        if of.sig.constness.is_none() && of.sig.ident != "fmt" && !of.attrs.iter().any(is_for_tests) {
            self.function(&of.sig, &of.block);
            visit::visit_impl_item_fn(self, of);
        }
    }

    fn visit_impl_item_const(&mut self, _: &'ast syn::ImplItemConst) {}

    fn visit_expr_const(&mut self, _: &'ast syn::ExprConst) {}

    fn visit_expr_repeat(&mut self, of: &'ast syn::ExprRepeat) {
        self.visit_expr(&of.expr);
    }

    fn visit_type(&mut self, _: &'ast Type) {}

    fn visit_pat(&mut self, _: &'ast Pat) {}

    fn visit_block(&mut self, block: &'ast Block) {
        for (at, stmt) in block.stmts.iter().enumerate() {
            let is_last = at + 1 == block.stmts.len();
            if let Stmt::Expr(expr, semicolon) = stmt
                && (!is_last || (semicolon.is_some() && !leaves(expr)))
            {
                self.effect(expr, stmt);
            }
        }
        visit::visit_block(self, block);
    }

    fn visit_expr_if(&mut self, of: &'ast syn::ExprIf) {
        self.decides(&of.cond);
        visit::visit_expr_if(self, of);
    }

    fn visit_expr_while(&mut self, of: &'ast syn::ExprWhile) {
        self.decides(&of.cond);
        visit::visit_expr_while(self, of);
    }

    fn visit_expr_match(&mut self, of: &'ast syn::ExprMatch) {
        let has_rest = of.arms.last().is_some_and(|arm| matches!(arm.pat, Pat::Wild(_)));
        let arms = of.arms.len().saturating_sub(1);
        for arm in &of.arms[..arms] {
            match &arm.guard {
                Some((_, guard)) => self.decides(guard),
                None if has_rest => self.add(&arm.pat, Change::ArmLeftOut),
                None => {}
            }
        }
        visit::visit_expr_match(self, of);
    }

    fn visit_expr_binary(&mut self, of: &'ast syn::ExprBinary) {
        // A `let` chain allows only `&&`.
        if let Some(other) = near(&of.op).or(compound(&of.op))
            && !binds(&of.left)
            && !binds(&of.right)
        {
            let whole = Expr::Binary(of.clone());
            self.add(&whole, Change::Instead(self.with_operator(of, other)));
        }
        visit::visit_expr_binary(self, of);
    }

    fn visit_expr_unary(&mut self, of: &'ast syn::ExprUnary) {
        if matches!(of.op, UnOp::Not(_)) {
            self.add(of, Change::Instead(self.source(&of.expr).to_string()));
        }
        visit::visit_expr_unary(self, of);
    }

    fn visit_expr_method_call(&mut self, of: &'ast syn::ExprMethodCall) {
        let other = PAIRS.iter().find_map(|(one, other)| match () {
            () if of.method == one => Some(*other),
            () if of.method == other => Some(*one),
            () => None,
        });
        if let Some(other) = other {
            let (whole, name) = (of.span().byte_range(), of.method.span().byte_range());
            let (before, behind) = (&self.text[whole.start..name.start], &self.text[name.end..whole.end]);
            self.add(of, Change::Instead(format!("{before}{other}{behind}")));
        }
        visit::visit_expr_method_call(self, of);
    }
}

fn is_for_tests(attribute: &syn::Attribute) -> bool {
    let is_cfg_test = || attribute.parse_args::<syn::Ident>().is_ok_and(|of| of == "test");
    attribute.path().is_ident("test") || (attribute.path().is_ident("cfg") && is_cfg_test())
}

/// Whether a condition has a `let` in it.
fn binds(condition: &Expr) -> bool {
    match condition {
        Expr::Let(_) => true,
        Expr::Binary(binary) => binds(&binary.left) || binds(&binary.right),
        _ => false,
    }
}

fn leaves(expr: &Expr) -> bool {
    matches!(expr, Expr::Return(_) | Expr::Break(_) | Expr::Continue(_))
}

/// The operator that is easily mistaken for this one.
fn near(op: &BinOp) -> Option<&'static str> {
    Some(match op {
        BinOp::Lt(_) => "<=",
        BinOp::Le(_) => "<",
        BinOp::Gt(_) => ">=",
        BinOp::Ge(_) => ">",
        BinOp::Eq(_) => "!=",
        BinOp::Ne(_) => "==",
        BinOp::And(_) => "||",
        BinOp::Or(_) => "&&",
        BinOp::Add(_) => "-",
        BinOp::Sub(_) => "+",
        BinOp::BitAnd(_) => "|",
        BinOp::BitOr(_) => "&",
        _ => return None,
    })
}

/// The comparison that negates this one.
fn opposite(op: &BinOp) -> Option<&'static str> {
    Some(match op {
        BinOp::Lt(_) => ">=",
        BinOp::Le(_) => ">",
        BinOp::Gt(_) => "<=",
        BinOp::Ge(_) => "<",
        BinOp::Eq(_) => "!=",
        BinOp::Ne(_) => "==",
        _ => return None,
    })
}

/// Like [`near`], for compound assignment operators.
fn compound(op: &BinOp) -> Option<&'static str> {
    Some(match op {
        BinOp::AddAssign(_) => "-=",
        BinOp::SubAssign(_) => "+=",
        BinOp::BitOrAssign(_) => "&=",
        BinOp::BitAndAssign(_) => "|=",
        _ => return None,
    })
}
