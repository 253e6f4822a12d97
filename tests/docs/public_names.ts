/** The names that a copy of the repository exports, and those that its manual shows. */
import { readdirSync } from "node:fs";
import { join, posix } from "node:path";
import ts from "typescript";

/** What users read and copy. */
export const manualPaths: readonly string[] = [
  "README.md",
  "docs",
  "examples",
  "cli/new/templates",
];

/** One exported name of one entry point. */
export interface Export {
  /** What a user imports it from, such as `@mycnet/runtime/plugin`. */
  readonly specifier: string;
  readonly name: string;
  /** What the name stands for. A name that two entry points export has one symbol. */
  readonly symbol: ts.Symbol;
}

/** Returns the modules of a workspace member, by their specifiers. */
function modulesOf(root: string, member: string): [specifier: string, file: string][] {
  const { name, exports } = JSON.parse(Deno.readTextFileSync(join(root, member, "deno.json")));
  return Object.entries<string>(exports)
    .map(([subpath, file]) => [posix.join(name, subpath), join(root, member, file)]);
}

/** The exports of the runtime and the client in the repository at `root`. */
export class PublicApi {
  readonly exports: readonly Export[];
  readonly #root: string;
  readonly #checker: ts.TypeChecker;

  constructor(root: string) {
    const entries = [...modulesOf(root, "."), ...modulesOf(root, "client")];
    const modules = [...entries, ...modulesOf(root, "protocols")];
    const program = ts.createProgram(entries.map(([, file]) => file), {
      noLib: true,
      types: [],
      module: ts.ModuleKind.Preserve,
      paths: Object.fromEntries(modules.map(([specifier, file]) => [specifier, [file]])),
    });
    this.#root = root;
    this.#checker = program.getTypeChecker();
    this.exports = entries.flatMap(([specifier, file]) => {
      const module = this.#checker.getSymbolAtLocation(program.getSourceFile(file)!)!;
      return this.#checker.getExportsOfModule(module)
        .map((it) => ({ specifier, name: it.name, symbol: this.#resolve(it) }));
    });
  }

  /** Returns these symbols, and all that their signatures refer to, directly or not. */
  withNeeded(symbols: Iterable<ts.Symbol>): Set<ts.Symbol> {
    const found = new Set(symbols);
    for (const symbol of found) {
      for (const declaration of symbol.declarations ?? []) this.#collect(declaration, found);
    }
    return found;
  }

  #collect(node: ts.Node, found: Set<ts.Symbol>): void {
    if (ts.isConstructorDeclaration(node)) {
      const properties = node.parameters.filter((it) =>
        ts.isParameterPropertyDeclaration(it, node)
      );
      for (const it of properties) this.#collect(it, found);
    }
    if (isHidden(node)) return;
    const name = referenceOf(node);
    const symbol = name && this.#checker.getSymbolAtLocation(name);
    const target = symbol && this.#resolve(symbol);
    if (target !== undefined && this.#isOwn(target)) found.add(target);
    ts.forEachChild(node, (child) => {
      if (!isImplementation(node, child)) this.#collect(child, found);
    });
  }

  /** Whether a symbol is declared in the repository, and is neither internal nor a type parameter. */
  #isOwn({ declarations = [], flags }: ts.Symbol): boolean {
    if (flags & ts.SymbolFlags.TypeParameter) return false;
    return declarations.some((it) =>
      it.getSourceFile().fileName.startsWith(this.#root) && !isInternal(it)
    );
  }

  #resolve(symbol: ts.Symbol): ts.Symbol {
    return symbol.flags & ts.SymbolFlags.Alias ? this.#checker.getAliasedSymbol(symbol) : symbol;
  }
}

/** Returns the name of the type that a node refers to, if it is such a reference. */
function referenceOf(node: ts.Node): ts.Node | undefined {
  if (ts.isTypeReferenceNode(node)) return node.typeName;
  if (ts.isTypeQueryNode(node)) return node.exprName;
  return ts.isExpressionWithTypeArguments(node) ? node.expression : undefined;
}

/** Whether a member is private or internal. */
function isHidden(node: ts.Node): boolean {
  if (!ts.isClassElement(node) && !ts.isTypeElement(node) && !ts.isParameter(node)) return false;
  if (node.name !== undefined && ts.isPrivateIdentifier(node.name)) return true;
  if (ts.getCombinedModifierFlags(node) & ts.ModifierFlags.NonPublicAccessibilityModifier) {
    return true;
  }
  return isInternal(node);
}

function isInternal(node: ts.Node): boolean {
  const isCommented = ts.getJSDocCommentsAndTags(node).some((it) =>
    `${it.comment}`.startsWith("Internal.")
  );
  return isCommented || ts.getJSDocTags(node).some(({ tagName }) => tagName.text === "internal");
}

/** Whether a child is its parent's body or initial value. */
function isImplementation(parent: ts.Node, child: ts.Node): boolean {
  const { body, initializer } = parent as { body?: ts.Node; initializer?: ts.Node };
  return child === body || child === initializer;
}

/**
 * Returns the names that the manual at `root` shows: those that its code imports from mycnet, and
 * those in its code spans.
 */
export function shownNames(root: string): Set<string> {
  const files = manualPaths.flatMap((path) =>
    path.endsWith(".md")
      ? path
      : readdirSync(join(root, path), { recursive: true }).map((it) => `${path}/${it}`)
  );
  const texts = files.filter((it) => /\.(md|tsx?)$/.test(it))
    .map((it) => Deno.readTextFileSync(join(root, it)));
  return new Set(texts.flatMap(codeIn).flatMap((code) => code.match(/(?<![\w.-])\w+/g) ?? []));
}

function codeIn(text: string): string[] {
  const imports = text.matchAll(/import (?:type )?\{([^}]*)\} from "@mycnet\//g);
  const excerpts = text.matchAll(/^```ts ignore.*\n([^]*?)^```/gm);
  const spans = text.replaceAll(/^ *```[^]*?^ *```/gm, "").matchAll(/`([^`]+)`/g);
  return [...imports, ...excerpts, ...spans].map(([, code]) => code);
}
