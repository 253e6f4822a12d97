/**
 * The house rules that need a syntax tree, as a plugin of `deno lint`: editors
 * show them while one types, and tests/lint/repository_rules_test.ts runs them over every file
 * without regard to `deno-lint-ignore`, so exemptions stand in the table below
 * and nowhere else.
 *
 * `host-only`: time, timers and randomness come through `Host`; one file holds
 * the real thing. `pure-protocols`: what the types of protocols/pure.json do
 * not catch. `thrown-values`: what somebody threw may be anything, and is put into
 * words in one place. `one-reader`: files, standard input, environment variables and request
 * bodies are decoded in one place. `no-own-refusal`: only a user's error frees an idempotency key.
 * `no-as-any`, `no-skipped-tests`: what their names say.
 */
import { isTest } from "./tree.ts";

/** Files that may read clocks, timers and randomness by themselves, and why. Tests and benches may too. */
export const impure: ReadonlyMap<string, string> = new Map([
  ["bin/mycnet.ts", "it runs before any node does, and under Node too"],
  ["client/call.ts", "it runs where there is no node, and so no Host"],
  ["client/jobs.ts", "it runs where there is no node, and so no Host"],
  ["client/resume.ts", "it runs where there is no node, and so no Host"],
  ["client/runs.ts", "it runs where there is no node, and so no Host"],
  ["client/socket.ts", "it runs where there is no node, and so no Host"],
  ["client/streams.ts", "it runs where there is no node, and so no Host"],
  ["core/kernel/real_host.ts", "it is the real Host"],
  ["packaging/node_js/files.ts", "it stands in for Deno, below any Host"],
  ["packaging/node_js/open_file.ts", "it stands in for Deno, below any Host"],
  ["plugins/operations/admin/dashboard/intent.js", "it runs in a browser"],
  ["plugins/operations/admin/dashboard/state.js", "it runs in a browser"],
  ["simulator/traps.ts", "it replaces these very functions while a simulation runs"],
  [
    "plugins/cluster/identity/keys.ts",
    "keys are made with node:crypto, whose randomness is its own",
  ],
]);

const viaHost: Readonly<Record<string, string>> = {
  "Date.now": "host.wallTime() or host.now()",
  "Math.random": "host.random()",
  "performance.now": "host.now()",
  "performance.timeOrigin": "host.now()",
  "Temporal.Now": "host.wallTime()",
  "AbortSignal.timeout": "an AbortController and host.after()",
  "crypto.getRandomValues": "host.randomBytes()",
  "crypto.randomUUID": "host.id()",
  "crypto.randomBytes": "host.randomBytes()",
  "crypto.randomInt": "host.random()",
  "crypto.randomFillSync": "host.randomBytes()",
  "crypto.webcrypto": "host.randomBytes()",
  "crypto.subtle": "synchronous node:crypto, which the simulator can repeat",
};
const timers: Readonly<Record<string, string>> = {
  setTimeout: "host.after()",
  setInterval: "host.every()",
  setImmediate: "host.barrier()",
};
const randomImports = new Set(
  ["randomBytes", "randomInt", "randomUUID", "randomFill", "randomFillSync", "webcrypto"],
);
const globals = new Set(["globalThis", "window", "self"]);
/** What a pure file may not name; the types refuse most of it, a cast could bring it back. */
const impureNames = new Set(
  ["Deno", "globalThis", "WeakRef", "FinalizationRegistry", "performance", "Date"],
);

/** The file's path within the repository, whatever `deno lint` was given. */
function pathOf(filename: string): string {
  const root = new URL("../../", import.meta.url).pathname;
  return filename.startsWith(root) ? filename.slice(root.length) : filename.replace(/^\.\//, "");
}

/** True for an identifier that names a variable: not a property's name, a key, or a label. */
function isReference(node: Deno.lint.Identifier): boolean {
  const parent = node.parent as unknown as Record<string, unknown> & { type: string };
  if (parent.type === "MemberExpression") {
    return parent.object === node || parent.computed === true ||
      globals.has((parent.object as { name?: string }).name ?? "");
  }
  if (parent.type === "Property") return parent.value === node;
  if (parent.type.startsWith("TS") && !/^TS(As|NonNull|Satisfies)/.test(parent.type)) return false;
  return !/Specifier$|^(MethodDefinition|PropertyDefinition|AccessorProperty)$/.test(parent.type) ||
    parent.value === node;
}

/** `a.b` of a member expression, without a leading `globalThis.`. */
function memberName(node: Deno.lint.MemberExpression): string {
  const name = (it: Deno.lint.Node): string =>
    it.type === "Identifier"
      ? it.name
      : it.type === "Literal"
      ? String(it.value)
      : it.type === "MemberExpression"
      ? memberName(it)
      : "?";
  const full = `${name(node.object)}.${name(node.property)}`;
  return full.replace(/^(globalThis|window|self)\./, "");
}

const hostOnly: Deno.lint.Rule = {
  create(context) {
    const path = pathOf(context.filename);
    if (isTest(path) || impure.has(path)) return {};
    const report = (node: Deno.lint.Node, what: string, instead: string) =>
      context.report({
        node,
        message: `${what} reads the world behind the simulator's back; use ${instead}`,
      });
    return {
      MemberExpression(node) {
        const name = memberName(node);
        const instead = viaHost[name];
        if (instead !== undefined) report(node, name, instead);
      },
      NewExpression(node) {
        if (
          node.callee.type === "Identifier" && node.callee.name === "Date" &&
          node.arguments.length === 0
        ) report(node, "new Date()", "new Date(host.wallTime())");
      },
      CallExpression(node) {
        if (node.callee.type === "Identifier" && node.callee.name === "Date") {
          report(node, "Date()", "new Date(host.wallTime())");
        }
      },
      VariableDeclarator(node) {
        if (node.id.type === "ObjectPattern" && node.init?.type === "Identifier") {
          for (const property of node.id.properties) {
            const key = property.type === "Property" && property.key.type === "Identifier"
              ? property.key.name
              : "?";
            const instead = viaHost[`${node.init.name}.${key}`];
            if (instead !== undefined) report(node, `${node.init.name}.${key}`, instead);
          }
        }
      },
      Identifier(node) {
        const instead = timers[node.name];
        if (instead !== undefined && isReference(node)) report(node, node.name, instead);
      },
      ImportDeclaration(node) {
        const from = node.source.value;
        if (/^node:timers/.test(from)) report(node, from, "host.after(), host.sleep()");
        if (!/^node:crypto$/.test(from)) return;
        for (const specifier of node.specifiers) {
          const name = specifier.type === "ImportSpecifier" && "name" in specifier.imported
            ? specifier.imported.name
            : undefined;
          if (name !== undefined && randomImports.has(name)) {
            report(specifier, `${name} of node:crypto`, "host.randomBytes()");
          }
        }
      },
    };
  },
};

/** True for `Date.prototype` and `new Date(time)`, with which the codec handles dates as values. */
function readsNoClock(use: Deno.lint.Node): boolean {
  if (use.type === "NewExpression") return use.arguments.length === 1;
  return use.type === "MemberExpression" && "name" in use.property &&
    use.property.name === "prototype";
}

const pureProtocols: Deno.lint.Rule = {
  create(context) {
    const path = pathOf(context.filename);
    if (!path.startsWith("protocols/") || isTest(path) || impure.has(path)) return {};
    const report = (node: Deno.lint.Node, what: string) =>
      context.report({
        node,
        message:
          `${what} has no place in protocols/: take what it gives as an argument, or move this to core/`,
      });
    return {
      Program(node) {
        for (const comment of context.sourceCode.getAllComments()) {
          if (/^\/\s*<reference\s+(lib|types)/.test(comment.value)) report(node, "reference lib");
        }
      },
      Identifier(node) {
        if (!impureNames.has(node.name) || !isReference(node)) return;
        if (node.name !== "Date" || !readsNoClock(node.parent)) report(node, node.name);
      },
      ImportDeclaration(node) {
        if (node.source.value.startsWith("node:")) report(node, node.source.value);
      },
      ImportExpression(node) {
        report(node, "import()");
      },
    };
  },
};

/** True for the parameter of a `catch`, of either kind. */
function isCaught(node: Deno.lint.Node): boolean {
  if (node.type !== "Identifier") return false;
  const names = (it: Deno.lint.Node | null | undefined) =>
    it?.type === "Identifier" && it.name === node.name;
  for (let at = node.parent as Deno.lint.Node | undefined; at != null;) {
    if (at.type === "CatchClause" && names(at.param)) return true;
    const parent = (at as { readonly parent?: Deno.lint.Node }).parent;
    if (at.type === "ArrowFunctionExpression" && names(at.params[0] as Deno.lint.Node)) {
      return parent?.type === "CallExpression" && parent.callee.type === "MemberExpression" &&
        parent.callee.property.type === "Identifier" && parent.callee.property.name === "catch";
    }
    at = parent;
  }
  return false;
}

const thrownValues: Deno.lint.Rule = {
  create(context) {
    const path = pathOf(context.filename);
    if (
      isTest(path) ||
      !/^(?!cli\/new\/templates\/)(cli|core|plugins|protocols|simulator)\/|^[^/]+$/.test(path)
    ) {
      return {};
    }
    const report = (node: Deno.lint.Node) =>
      context.report({
        node,
        message: "what was thrown may be anything: textOf() or errorFields() put it into words",
      });
    const says = (node: Deno.lint.Node) =>
      node.type === "MemberExpression" && node.property.type === "Identifier" &&
      /^(message|stack)$/.test(node.property.name);
    return {
      "MemberExpression[object.type=TSAsExpression]"(node: Deno.lint.MemberExpression) {
        const { typeAnnotation } = node.object as Deno.lint.TSAsExpression;
        const name = typeAnnotation.type === "TSTypeReference" && typeAnnotation.typeName;
        if (says(node) && name && name.type === "Identifier" && name.name === "Error") report(node);
      },
      ConditionalExpression({ test, consequent }) {
        const asked = test.type === "BinaryExpression" && test.operator === "instanceof" &&
          test.right.type === "Identifier" && test.right.name === "Error";
        if (asked && says(consequent)) report(consequent);
      },
      CallExpression({ callee, arguments: [value] }) {
        if (callee.type === "Identifier" && callee.name === "String" && value && isCaught(value)) {
          report(value);
        }
      },
      TemplateLiteral({ expressions }) {
        for (const it of expressions) if (isCaught(it)) report(it);
      },
    };
  },
};

/** Files that may read text or the environment without core/kit/text_input.ts, and why. */
export const directReaders: ReadonlyMap<string, string> = new Map([
  ["core/kit/text_input.ts", "it is the reader"],
  ["cli/io.ts", "it hands standard input to the reader"],
  ["cli/project.ts", "it runs under Node too, and may import only node: modules"],
  ["plugins/shared/http/body.ts", "it hands request bodies to the reader"],
  ["cli/demo/children.ts", "it writes to the standard input of a child process"],
  ["plugins/cluster/storage/file.ts", "it reads binary files"],
]);

const viaReader: readonly (readonly [RegExp, string])[] = [
  [/^Deno\.read(Text)?File(Sync)?$/, "readText() of core/kit/text_input.ts"],
  [/^(Deno\.env\.(get|has|toObject)|process\.env)$/, "readEnv() of core/kit/text_input.ts"],
  [/^(Deno|process)\.stdin$/, "readStdin() of cli/io.ts"],
  [/(^|\.)(request|req|raw)\.(text|json)$/, "readJson() of plugins/shared/http/body.ts"],
];

const oneReader: Deno.lint.Rule = {
  create(context) {
    const path = pathOf(context.filename);
    const isRuntime =
      /^(?!cli\/new\/templates\/|plugins\/conformance\/)(cli|core|plugins|simulator)\/.*\.ts$|^[^/]+$/
        .test(path);
    if (isTest(path) || !isRuntime || directReaders.has(path)) return {};
    const check = (node: Deno.lint.Node, name: string) => {
      const instead = viaReader.find(([pattern]) => pattern.test(name))?.[1];
      if (instead === undefined) return;
      context.report({ node, message: `${name} bypasses the shared reader; use ${instead}` });
    };
    return {
      MemberExpression(node) {
        check(node, memberName(node));
      },
      VariableDeclarator({ id, init }) {
        if (id.type !== "ObjectPattern" || init?.type !== "Identifier") return;
        for (const it of id.properties) {
          if (it.type !== "Property" || it.key.type !== "Identifier") continue;
          check(it, `${init.name}.${it.key.name}`.replace(/^Deno\.env$/, "Deno.env.get"));
        }
      },
      ImportDeclaration({ source, specifiers }) {
        if (!/^node:(fs|fs\/promises|process)$/.test(source.value)) return;
        const owner = source.value === "node:process" ? "process" : "Deno";
        for (const it of specifiers) {
          if (it.type !== "ImportSpecifier" || !("name" in it.imported)) continue;
          check(it, `${owner}.${it.imported.name}`);
        }
      },
    };
  },
};

const noOwnRefusal: Deno.lint.Rule = {
  create(context) {
    const path = pathOf(context.filename);
    if (isTest(path) || !/^(core|plugins)\//.test(path)) return {};
    const message =
      "an explicit `mayHaveRun: false` says that the handler from which this error escapes has " +
      "done nothing: leave it out, since false is the default, or name the `service`";
    return {
      "NewExpression[callee.name=CallError]"(
        { arguments: [, , options] }: Deno.lint.NewExpression,
      ) {
        if (options?.type !== "ObjectExpression") return;
        const fields = new Map<string, Deno.lint.Node>();
        for (const it of options.properties) {
          if (it.type === "Property" && "name" in it.key) fields.set(it.key.name, it.value);
        }
        const stated = fields.get("mayHaveRun");
        if (stated === undefined || fields.has("service")) return;
        const isTrue = stated.type === "Literal" && stated.value === true;
        if (!isTrue) context.report({ node: stated, message });
      },
    };
  },
};

const noAsAny: Deno.lint.Rule = {
  create(context) {
    return {
      TSAsExpression(node) {
        if (node.typeAnnotation.type === "TSAnyKeyword") {
          context.report({ node, message: "say the type that is meant instead of `as any`" });
        }
      },
    };
  },
};

const noSkippedTests: Deno.lint.Rule = {
  create(context) {
    return {
      MemberExpression(node) {
        const name = memberName(node);
        if (/^(Deno\.test|test|t\.step)\.(only|ignore|skip)$/.test(name)) {
          context.report({
            node,
            message: `${name} leaves tests out: run them all, or delete them`,
          });
        }
      },
      CallExpression(node) {
        const callee = node.callee.type === "MemberExpression"
          ? memberName(node.callee)
          : node.callee.type === "Identifier"
          ? node.callee.name
          : "";
        if (!/^(Deno\.test|\w*[tT]est|t\.step)$/.test(callee)) return;
        for (const argument of node.arguments) {
          if (argument.type !== "ObjectExpression") continue;
          for (const it of argument.properties) {
            if (it.type !== "Property" || it.key.type !== "Identifier") continue;
            const { name } = it.key;
            const literal = it.value.type === "Literal" && it.value.value === true;
            if (literal && (name === "only" || name === "ignore")) {
              context.report({
                node: it,
                message: `\`${name}: true\` leaves tests out: run them all, or delete them`,
              });
            }
          }
        }
      },
    };
  },
};

/** The plugin, named in deno.json under `lint.plugins`. */
const house: Deno.lint.Plugin = {
  name: "house",
  rules: {
    "host-only": hostOnly,
    "pure-protocols": pureProtocols,
    "thrown-values": thrownValues,
    "one-reader": oneReader,
    "no-own-refusal": noOwnRefusal,
    "no-as-any": noAsAny,
    "no-skipped-tests": noSkippedTests,
  },
};
export default house;
