// Each rule of the house is shown a violation, planted in memory, and must see
// it; and its nearest innocent neighbour, which it must leave alone.
import assert from "node:assert/strict";
import { checkCoreImports } from "./core_module.ts";
import { checkFileReferences } from "./file_references.ts";
import { checkImportedNames } from "./imported_names.ts";
import { checkFolderCycles } from "./folder_cycles.ts";
import { checkCore, checkCycles, checkLayers, type Member } from "./layers.ts";
import plugin from "./plugin.ts";
import { scan } from "./scan.ts";
import { checkHeaders, checkIgnores, checkLock, checkWords } from "./text.ts";
import { type SourceFile } from "./tree.ts";

const members: Member[] = [
  { name: "@mycnet/runtime", folder: "", exports: { ".": "./mod.ts" } },
  { name: "@mycnet/protocols", folder: "protocols/", exports: { "./frame": "./frame/mod.ts" } },
];
const packages = new Set(["zod", "hono", "fast-check", "@msgpack/msgpack"]);

/** Files to plant: paths to texts. */
type Planted = Readonly<Record<string, string>>;
const plant = (files: Planted): SourceFile[] =>
  Object.entries(files).map(([path, text]) => ({ path, text }));

const layersOf = (files: Planted) =>
  checkLayers(plant(files).map(scan), members, packages).map((it) => it.message);
const cyclesOf = (files: Planted) =>
  checkCycles(plant(files).map(scan), members).map((it) => it.message);
const lint = (path: string, text: string) =>
  Deno.lint.runPlugin(plugin, path, text).map((it) => `${it.id}: ${it.message}`);

function sees(found: readonly string[], ...expected: RegExp[]) {
  assert.equal(found.length, expected.length, `found: ${found.join(" | ") || "nothing"}`);
  expected.forEach((pattern, at) => assert.match(found[at], pattern));
}

const empty = { "protocols/frame/mod.ts": "", "core/kernel/plugin.ts": "", "plugins/a/x.ts": "" };

Deno.test("the scanner sees every way to import", () => {
  const { imports, hasDefaultExport } = scan({
    path: "core/node/a.ts",
    text: [
      'import a, { b } from "./1.ts";',
      'import type { C } from "./2.ts";',
      'import { type D } from "./3.ts";',
      'import "./4.ts";',
      'export * from "./5.ts";',
      'export { e } from "./6.ts";',
      'export type { F } from "./7.ts";',
      'const g = await import("./8.ts");',
      "const h = await import(g.name);",
      'type I = import("./9.ts").I;',
      'const text = `import "./no.ts"`; // import "./no.ts"',
      "export default g;",
    ].join("\n"),
  });
  assert.ok(hasDefaultExport);
  assert.deepEqual(
    imports.map(({ specifier, line, typeOnly, dynamic }) => [specifier, line, typeOnly, dynamic]),
    [
      ["./1.ts", 1, false, false],
      ["./2.ts", 2, true, false],
      ["./3.ts", 3, true, false],
      ["./4.ts", 4, false, false],
      ["./5.ts", 5, false, false],
      ["./6.ts", 6, false, false],
      ["./7.ts", 7, true, false],
      ["./8.ts", 8, false, true],
      [undefined, 9, false, true],
      ["./9.ts", 10, true, false],
    ],
  );
});

Deno.test("a layer may import itself and lower layers", () => {
  const up = 'import "../../plugins/a/x.ts";';
  sees(layersOf({ ...empty, "core/node/a.ts": up }), /from a higher layer/);
  sees(
    layersOf({ ...empty, "core/node/a.ts": 'await import("../../plugins/a/x.ts");' }),
    /from a higher layer/,
  );
  sees(
    layersOf({ ...empty, "core/kernel/a.ts": 'import "../node/b.ts";', "core/node/b.ts": "" }),
    /from a higher layer/,
  );
  sees(layersOf({ "mod.ts": "", "plugins/a/x.ts": 'import "../../mod.ts";' }), /higher layer/);
  sees(layersOf({ "mod.ts": "", "plugins/a/x.ts": 'import "@mycnet/runtime";' }), /higher layer/);
  sees(layersOf({
    ...empty,
    "core/node/a.ts": 'import "../kernel/plugin.ts"; import "@mycnet/protocols/frame";',
    "mod.ts": 'await import("./plugins/a/x.ts");',
  }));
});

Deno.test("the kernel imports zod and how values are rendered, and nothing else", () => {
  sees(layersOf({ "core/kernel/a.ts": 'import "hono";' }), /core\/kernel may import zod/);
  sees(layersOf({ "core/kernel/a.ts": 'import "node:fs";' }), /core\/kernel may import zod/);
  sees(
    layersOf({ ...empty, "core/kernel/a.ts": 'import type { F } from "@mycnet/protocols/frame";' }),
    /knows no protocol/,
  );
  sees(layersOf({ "core/kernel/a.ts": 'import "zod";' }));
});

Deno.test("contracts take tokens of the kernel and types of protocols", () => {
  const contract = (text: string) =>
    layersOf({ ...empty, "core/kernel/kernel.ts": "", "core/contracts/a.ts": text });
  sees(contract('import { f } from "@mycnet/protocols/frame";'), /import type/);
  sees(contract('import { K } from "../kernel/kernel.ts";'), /no machinery/);
  sees(contract('import "zod";'), /may import no package/);
  sees(contract(
    'import { c } from "../kernel/plugin.ts"; import type { F } from "@mycnet/protocols/frame";',
  ));
});

Deno.test("plugins do not import each other, and share only within their kind", () => {
  const sideways = (text: string) =>
    layersOf({
      "plugins/a/x.ts": text,
      "plugins/a/y.ts": "export default 1;",
      "plugins/a/shared.ts": "",
      "plugins/b/z.ts": "",
    });
  sees(sideways('import "./y.ts";'), /imports its sibling "plugins\/a\/y.ts"/);
  sees(sideways('import "../b/z.ts";'), /imports its sibling "plugins\/b\/z.ts"/);
  sees(sideways('import "./shared.ts";'));
});

Deno.test("two plugins in one group do not import each other", () => {
  const sideways = (text: string) =>
    layersOf({
      "plugins/data/a/x.ts": text,
      "plugins/data/a/parts/y.ts": "",
      "plugins/data/b/z.ts": "",
    });
  sees(sideways('import "../b/z.ts";'), /imports its sibling "plugins\/data\/b\/z.ts"/);
  sees(sideways('import "./parts/y.ts";'));
});

Deno.test("plugins import core and plugins/shared, but not the Node object", () => {
  const importing = (from: string, path: string) =>
    layersOf({ [from]: `import "../../${path}";`, [path]: "" });
  sees(importing("plugins/a/x.ts", "core/node/node.ts"), /not the Node object/);
  sees(importing("plugins/a/x.ts", "core/kit/y.ts"));
  sees(importing("plugins/a/x.ts", "plugins/shared/y.ts"));
  sees(importing("plugins/a/x.ts", "plugins/catalog/mod.ts"), /higher layer/);
  sees(importing("plugins/shared/x.ts", "plugins/a/y.ts"), /higher layer/);
  sees(importing("core/kit/x.ts", "plugins/shared/y.ts"), /higher layer/);
  sees(importing("plugins/a/x.ts", "cli/y.ts"), /higher layer/);
  sees(importing("cli/a/x.ts", "simulator/y.ts"));
  sees(importing("simulator/x.ts", "cli/y.ts"), /higher layer/);
  sees(importing("cli/a/x.ts", "plugins/a/y.ts"));
});

Deno.test("the shard store imports neither its users nor their contracts", () => {
  const importing = (from: string, path: string) =>
    layersOf({
      [from]: `import "${"../".repeat(from.split("/").length - 1)}${path}";`,
      [path]: "",
    });
  const store = "plugins/data/shards/store/x.ts";
  sees(importing("plugins/data/sessions/y.ts", "plugins/data/shards/store/mod.ts"));
  sees(importing("plugins/data/sessions/y.ts", store), /use its mod\.ts/);
  sees(importing(store, "plugins/shared/storage/y.ts"));
  sees(importing(store, "plugins/data/sessions/y.ts"), /higher layer/);
  sees(importing(store, "plugins/data/shards/engines/engine.ts"), /higher layer/);
  sees(importing(store, "core/contracts/sessions.ts"), /knows only rows/);
});

Deno.test("the folders of the data layer import each other in no circle", () => {
  const found = (imports: Record<string, string>) => {
    const files = Object.entries(imports)
      .map(([path, target]) => [`plugins/data/a/${path}`, `import type {} from "${target}";`]);
    return checkFolderCycles(plant(Object.fromEntries(files)).map(scan)).map((it) => it.message);
  };
  sees(found({ "plugin.ts": "./b/x.ts", "b/x.ts": "../c/x.ts", "b/y.ts": "./x.ts" }));
  sees(found({ "plugin.ts": "./b/x.ts", "b/y.ts": "../wire.ts" }), /b\/y\.ts imports a\/wire\.ts/);
  sees(found({ "b/x.ts": "../c/x.ts", "c/y.ts": "../d/x.ts", "d/y.ts": "../b/y.ts" }), /circle/);
  sees(found({ "b/inner/x.ts": "../../c/x.ts", "c/y.ts": "../b/y.ts" }), /circle/);
});

Deno.test("core neither runs a feature's protocol nor keeps its state", () => {
  const found = (files: Planted) => checkCore(plant(files).map(scan)).map((it) => it.message);
  const state = 'import type { Coordination } from "../contracts/coordination.ts";';
  sees(found({ "core/node/queues.ts": state }), /move that code to a plugin/);
  sees(found({ "core/node/methods/coordination.ts": state, "core/node/a_test.ts": state }));
  sees(found({ "core/kit/a.ts": 'import { X } from "@mycnet/protocols/raft";' }), /raft/);
  sees(found({ "core/kit/a.ts": 'import type { X } from "@mycnet/protocols/raft";' }));
});

Deno.test("core's parts are imported as one module, and keep their rules", () => {
  const core = {
    "core/mod.ts": "",
    "core/contracts/queues.ts": "export const queues = 1;",
    "core/contracts/sessions.ts": "export const sessions = 1;",
    "core/contracts/store.ts": "export const store = 1;",
  };
  const found = (check, path, text) =>
    check(plant({ ...core, [path]: text }).map(scan), members, packages).map((it) => it.message);
  const direct = 'import { store } from "../core/contracts/store.ts";';
  sees(found(checkCoreImports, "cli/a.ts", direct), /core\/mod\.ts/);
  sees(found(checkCoreImports, "cli/a_test.ts", direct));
  sees(found(checkCore, "core/node/a.ts", 'import { store } from "../mod.ts";'), /to a plugin/);
  sees(found(checkLayers, "core/kit/a.ts", 'import { store } from "../mod.ts";'), /higher layer/);
  const inStore = (name) =>
    found(
      checkLayers,
      "plugins/data/shards/store/a.ts",
      `import { ${name} } from "../../../../core/mod.ts";`,
    );
  sees(inStore("sessions"), /knows only rows/);
  sees(inStore("store"));
  const ofQueues = 'import { queues } from "../../../core/mod.ts";';
  sees(found(checkLayers, "plugins/data/sessions/a.ts", ofQueues), /beneath queues/);
  for (const start of ["export { store }", "import * as core"]) {
    sees(found(checkCoreImports, "cli/a.ts", `${start} from "../core/mod.ts";`), /whole/);
  }
});

Deno.test("a comment may name only files that exist", () => {
  const found = (text: string) =>
    checkFileReferences(plant({ ...empty, "core/kit/a.ts": text })).map((it) => it.message);
  sees(found("/**\n * See gone.ts.\n */"), /gone\.ts/);
  sees(found("run(); // As in kit/plugin.ts."), /kit\/plugin\.ts/);
  sees(found("// See kernel/plugin.ts, and the user's ./main.ts.\nconst name = 'gone.ts';"));
});

Deno.test("protocols/ stands alone, its tests too", () => {
  const protocols = (path: string, text: string) => layersOf({ ...empty, [path]: text });
  sees(
    protocols("protocols/x/a.ts", 'import "../../core/kernel/plugin.ts";'),
    /published alone/,
  );
  sees(protocols("protocols/x/a.ts", 'import "zod";'), /may import @msgpack\/msgpack/);
  sees(protocols("protocols/x/a.ts", 'import "node:fs";'), /may import @msgpack\/msgpack/);
  sees(protocols("protocols/x/a_test.ts", 'import "../../core/kernel/plugin.ts";'), /alone/);
  sees(protocols("protocols/x/a_test.ts", 'import "hono";'), /is a test of protocols/);
  sees(protocols("protocols/x/a_test.ts", 'import "fast-check"; import "node:assert/strict";'));
  sees(
    protocols("core/node/a.ts", 'import "../../protocols/frame/mod.ts";'),
    /by path: import it as @mycnet\/protocols/,
  );
});

Deno.test("a package is imported by a name that deno.json maps", () => {
  sees(layersOf({ "mod.ts": 'import "npm:zod@4.6.7";' }), /by address/);
  sees(layersOf({ "mod.ts": 'import "left-pad";' }), /does not map/);
  sees(layersOf({ "mod.ts": 'import "@mycnet/protocols/nothing";' }), /does not export/);
  sees(layersOf({ "mod.ts": 'import "./nowhere.ts";' }), /no such file/);
  sees(layersOf({ "mod.ts": 'import "hono/jsx";' }));
});

Deno.test("a file belongs to a layer, and does not import tests", () => {
  sees(
    layersOf({ ...empty, "stray/a.ts": 'import "../core/kernel/plugin.ts";' }),
    /belongs to no layer/,
  );
  sees(
    layersOf({ "core/node/a.ts": 'import "./b_test.ts";', "core/node/b_test.ts": "" }),
    /imports the test file/,
  );
});

Deno.test("a circle of imports is seen, and told with its way round", () => {
  sees(
    cyclesOf({
      "a.ts": 'import "./b.ts";',
      "b.ts": 'import type { X } from "./c.ts";',
      "c.ts": 'export * from "./a.ts";',
    }),
    /a\.ts -> b\.ts -> c\.ts -> a\.ts/,
  );
  sees(cyclesOf({ "a.ts": 'import "./a.ts";' }), /a\.ts -> a\.ts/);
  const deferring = { "a.ts": 'await import("./b.ts");' };
  sees(
    cyclesOf({ ...deferring, "b.ts": 'import type { X } from "./a.ts";' }),
    /a\.ts -> b\.ts -> a\.ts/,
  );
  sees(cyclesOf({ ...deferring, "b.ts": 'import type { X } from "./c.ts";', "c.ts": "" }));
});

Deno.test("what reads the world behind the host's back is seen in all its disguises", () => {
  const disguises = [
    "Date.now()",
    'Date["now"]()',
    "globalThis.Date.now()",
    "const { now } = Date",
    "new Date()",
    "Date()",
    "Math.random()",
    "[].map(Math.random)",
    "performance.now()",
    "setTimeout(f, 1)",
    "globalThis.setTimeout(f, 1)",
    "const later = setInterval",
    "f({ later: setImmediate })",
    "crypto.randomUUID()",
    "crypto.getRandomValues(a)",
    "crypto.subtle.digest",
    "AbortSignal.timeout(5)",
    'import { setTimeout as wait } from "node:timers/promises"',
    'import { randomBytes } from "node:crypto"',
  ];
  for (const text of disguises) {
    assert.equal(lint("core/node/a.ts", text).length, 1, text);
    sees(lint("core/node/a.ts", text), /^house\/host-only: .* use /);
    sees(lint("core/node/a_test.ts", text));
    sees(lint("core/kernel/real_host.ts", text));
  }
});

Deno.test("reading text without the shared reader is reported", () => {
  const bypasses = [
    "await Deno.readTextFile(path)",
    "new TextDecoder().decode(Deno.readFileSync(path))",
    'Deno.env.get("A")',
    "const { env } = Deno",
    "process.env.A",
    "Deno.stdin.readable",
    'import { readFile } from "node:fs/promises"',
    "await context.req.json()",
  ];
  for (const text of bypasses) {
    sees(lint("plugins/a/x.ts", text), /^house\/one-reader: .* use read/);
    sees(lint("plugins/a/x_test.ts", text));
    sees(lint("core/kit/text_input.ts", text));
  }
  sees(lint("plugins/a/x.ts", "await response.json(); io.env(name); io.stdin"));
});

Deno.test("what merely looks like a clock is left alone", () => {
  const innocent = [
    "new Date(wallTime).toISOString()",
    "Date.parse(text)",
    "const x = { setTimeout: 1 }",
    "interface Timers { setTimeout(): void }",
    "host.setTimeout()",
    "let when: Date",
    'const text = "Date.now()" // Math.random()',
    'import { createHash } from "node:crypto"',
    "Math.max(1, 2)",
  ];
  for (const text of innocent) sees(lint("core/node/a.ts", text));
});

Deno.test("protocols/ names nothing that its types would refuse", () => {
  const impure = [
    "Deno.cwd()",
    "new WeakRef(x)",
    "(globalThis as X).fetch",
    "performance",
    "Date.parse(text)",
    'import "node:fs"',
    'await import("./x.ts")',
    '/// <reference lib="dom" />\nconst x = 1',
  ];
  for (const text of impure) {
    sees(lint("protocols/swim/a.ts", text), /^house\/pure-protocols: .* has no place/);
    sees(lint("protocols/swim/a_test.ts", text));
    sees(lint("core/node/a.ts", text));
  }
});

Deno.test("what was thrown is put into words by nobody on their own", () => {
  const own = [
    "try { f() } catch (error) { log((error as Error).message) }",
    "const why = cause instanceof Error ? cause.message : `${cause}`",
    "const why = it instanceof Error ? it.stack : other",
    "try { f() } catch (it) { log(String(it)) }",
    "try { f() } catch (why) { log(() => `it failed: ${why}`) }",
    "f().catch((error) => log(`${error}`))",
  ];
  const other = [
    "try { f() } catch (error) { log(`it failed: ${textOf(error)}`) }",
    "try { f(); log(String(error)) } catch { log(`${error}`) }",
    "all.map((error) => `${error}`)",
    "const { message } = error",
    "if (it instanceof Error) throw it",
  ];
  for (const text of own) {
    sees(lint("core/node/a.ts", text), /^house\/thrown-values: .* textOf/);
    sees(lint("core/node/a_test.ts", text));
    sees(lint("bench/a.ts", text));
  }
  for (const text of other) sees(lint("core/node/a.ts", text));
});

Deno.test("an error of the runtime that would free a key is seen", () => {
  const error = (options: string) => `new CallError("unavailable", "down", ${options})`;
  for (const options of ["{ mayHaveRun: false }", "{ mayHaveRun }"]) {
    sees(lint("plugins/a/x.ts", error(options)), /^house\/no-own-refusal/);
    sees(lint("examples/a.ts", error(options)));
  }
  for (const options of ["{}", "{ mayHaveRun: true }", "{ mayHaveRun: false, service }"]) {
    sees(lint("plugins/a/x.ts", error(options)));
  }
});

Deno.test("a cast to any and a test left out are seen", () => {
  sees(lint("core/node/a.ts", "const x = y as any"), /no-as-any/);
  sees(lint("core/node/a.ts", "const x = y as unknown"));
  sees(lint("core/node/a_test.ts", 'Deno.test.only("x", f)'), /no-skipped-tests/);
  sees(lint("core/node/a_test.ts", 'Deno.test.ignore("x", f)'), /no-skipped-tests/);
  sees(lint("core/node/a_test.ts", 'Deno.test({ name: "x", only: true, fn })'), /no-skipped/);
  sees(lint("core/node/a_test.ts", 'Deno.test("x", { ignore: true }, fn)'), /no-skipped/);
  sees(lint("core/node/a_test.ts", "walk({ ignore: true })"));
});

Deno.test("words that tie the project to a machine or a moment are seen", () => {
  const words = (text: string) =>
    checkWords([{ path: "core/node/a.ts", text }]).map((it) => it.message);
  const slash = (...parts: string[]) => ["", ...parts].join("/");
  const join = (...parts: string[]) => parts.join("");
  sees(words(`open("${slash("work", "main")}")`), /one machine/);
  sees(words(`open("${slash("root", ".cache")}")`), /one machine/);
  sees(words(`open("${slash("home", "ada", "x")}")`), /one machine/);
  sees(words(`open("${slash("tmp", "bash_jobs", "x")}")`), /one machine/, /fixed temporary/);
  sees(words(`open("${slash("tmp", "node.sock")}")`), /fixed temporary/);
  sees(words(join("https://regis", "try.npmjs.org/zod")), /package registry/);
  sees(words(`// ${join("TO", "DO")}: later`), /unfinished/);
  sees(words(`// ${join("FIX", "ME")}`), /unfinished/);
  sees(words(`// ${join("not imple", "mented")}`), /unfinished/);
  sees(words(`// see ${join("iss", "ue 2")}`), /how the work was organised/);
  sees(words("// session 1 moves to another host"));
  sees(words(`// ${join("AI-", "generated")}`), /tools at work/);
  sees(
    words("// a session of the application; ./work/x; the issuer; var/tmp/x; registry of types"),
  );
});

Deno.test("a lock that names a host is seen", () => {
  const lock = (text: string) => checkLock([{ path: "deno.lock", text }]).map((it) => it.message);
  sees(lock('{ "npm": { "zod": { "tarball": 1 } } }'), /ties the lock/);
  sees(lock('{ "npm": { "zod": "http://mirror.example/zod.tgz" } }'), /mirror\.example/);
  sees(lock('{ "npm": { "zod": { "integrity": "sha512-x" } } }'));
});

Deno.test("missing headers and silent ignores are seen", () => {
  assert.equal(checkHeaders([{ path: "core/a.ts", text: "export {};" }]).length, 1);
  assert.equal(checkHeaders([{ path: "core/a.ts", text: "/** A. */\nexport {};" }]).length, 0);
  assert.equal(checkHeaders([{ path: "core/a_test.ts", text: "export {};" }]).length, 0);

  const ignore = (rest: string) =>
    checkIgnores([{ path: "core/a.ts", text: `// ${"deno-lint"}-ignore ${rest}` }]);
  assert.match(ignore("no-explicit-any")[0].message, /the reason/);
  assert.match(ignore("house/host-only -- because")[0].message, /tests\/lint/);
  assert.deepEqual(ignore("no-explicit-any -- only the output type matters"), []);
});

Deno.test("an import of a name that has moved is found", () => {
  const files = plant({
    "a_test.ts": 'import { kept, moved, passed, renamed as other } from "./a.ts";',
    "a.ts": 'export const kept = 1; export { kept as renamed }; export * from "./b.ts";',
    "b.ts": "export function passed() {} function moved() {}",
  });
  const found = checkImportedNames(files.map(scan), members);
  sees(found.map((it) => it.message), /a\.ts does not export moved/);
});
