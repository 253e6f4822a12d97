/**
 * Finds the mutants of a source file, and rewrites the file so that each can be turned on at run
 * time. That is called mutant schemata (Untch et al., 1993): all mutants share one transpiled copy.
 */
import ts from "typescript";
import type { SourceFile } from "../lint/tree.ts";

/** One deleted statement or negated condition. */
export interface Mutant {
  readonly path: string;
  readonly line: number;
  readonly change: "delete" | "negate";
  /** The first line of the statement or condition. For an exit, it includes the `if` before it. */
  readonly code: string;
  /** Its offsets in the file's text. */
  readonly start: number;
  readonly end: number;
}

const logOrMark = /\b(log\??\.(debug|info|warn|error)|host\.mark)$/;

/** A log line or a mark decides nothing, and a constructor cannot do without `super()`. */
function isExempt(expression: ts.Expression): boolean {
  if (!ts.isCallExpression(expression)) return false;
  const callee = expression.expression.getText();
  return callee === "super" || logOrMark.test(callee);
}

function isExit(node: ts.Node): boolean {
  return ts.isReturnStatement(node) || ts.isThrowStatement(node) ||
    ts.isBreakOrContinueStatement(node);
}

/** An early exit counts, but not a function's last `return`, without which it would not compile. */
function canDelete(node: ts.Node): boolean {
  if (ts.isExpressionStatement(node)) return !isExempt(node.expression);
  if (!isExit(node)) return false;
  return ts.isIfStatement(ts.isBlock(node.parent) ? node.parent.parent : node.parent);
}

function conditionOf(node: ts.Node): ts.Expression | undefined {
  if (ts.isIfStatement(node) || ts.isWhileStatement(node)) return node.expression;
  return ts.isConditionalExpression(node) ? node.condition : undefined;
}

/** Returns the mutants of a file, each before those inside it. */
export function mutantsOf({ path, text }: SourceFile): Mutant[] {
  const source = ts.createSourceFile(path, text, ts.ScriptTarget.Latest, true);
  const lines = text.split("\n");
  const mutants: Mutant[] = [];
  const add = (change: Mutant["change"], node: ts.Node): void => {
    const start = node.getStart();
    const line = source.getLineAndCharacterOfPosition(start).line + 1;
    const code = isExit(node) ? lines[line - 1].trim() : node.getText().split("\n")[0];
    mutants.push({ path, line, change, code, start, end: node.end });
  };
  const visit = (node: ts.Node): void => {
    if (canDelete(node)) add("delete", node);
    const condition = conditionOf(node);
    if (condition !== undefined) add("negate", condition);
    node.forEachChild(visit);
  };
  visit(source);
  return mutants;
}

/**
 * Rewrites a file so that it asks `isMutated(number)` at each of its mutants. Lines keep their numbers.
 * @param mutants those of all files. A mutant's number is its index.
 */
export function instrument({ path, text }: SourceFile, mutants: readonly Mutant[]): string {
  const before = new Map<number, string>();
  const after = new Map<number, string>();
  for (const [number, mutant] of mutants.entries()) {
    if (mutant.path !== path) continue;
    const isDeletion = mutant.change === "delete";
    const opening = isDeletion ? `{ if (!isMutated(${number})) ` : `(isMutated(${number}) === !(`;
    const closing = isDeletion ? " }" : "))";
    before.set(mutant.start, (before.get(mutant.start) ?? "") + opening);
    after.set(mutant.end, closing + (after.get(mutant.end) ?? ""));
  }
  const textAt = (offset: number): string =>
    (after.get(offset) ?? "") + (before.get(offset) ?? "") + text.charAt(offset);
  return Array.from({ length: text.length + 1 }, (_, offset) => textAt(offset)).join("");
}

/** Names a mutant in one line. */
export function describe({ path, line, change, code }: Mutant): string {
  return `${path}:${line} ${change} \`${code}\``;
}
