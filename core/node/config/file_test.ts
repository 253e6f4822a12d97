import assert from "node:assert/strict";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import type { Host } from "../../kernel/host.ts";
import { createHost } from "../../kernel/real_host.ts";
import { confirmMs, findConfig, parseConfigText, readConfig, watchConfig } from "./file.ts";

/** Runs a test in a folder of its own, with `MYCNET_CONFIG` unset. */
async function inFolder(test: (folder: string) => Promise<void>): Promise<void> {
  const before = Deno.env.get("MYCNET_CONFIG");
  Deno.env.delete("MYCNET_CONFIG");
  const folder = await Deno.realPath(await Deno.makeTempDir());
  try {
    await test(folder);
  } finally {
    await Deno.remove(folder, { recursive: true });
    if (before === undefined) Deno.env.delete("MYCNET_CONFIG");
    else Deno.env.set("MYCNET_CONFIG", before);
  }
}

const declaring = (id: string) => JSON.stringify({ mycnet: { node: { id } } });
const idIn = (file: { readonly value: unknown } | undefined) =>
  (file?.value as { node: { id: string } } | undefined)?.node.id;

Deno.test("a file is looked for by argument, then MYCNET_CONFIG, then upward, the nearest first", async () => {
  await inFolder(async (folder) => {
    const deep = join(folder, "project", "src", "deep");
    await Deno.mkdir(deep, { recursive: true });
    await Deno.writeTextFile(join(folder, "deno.json"), declaring("far"));
    await Deno.writeTextFile(join(folder, "project", "deno.jsonc"), declaring("near"));
    await Deno.writeTextFile(join(folder, "given.json"), declaring("given"));
    await Deno.writeTextFile(join(folder, "named.json"), declaring("named"));

    assert.equal(idIn(await findConfig(undefined, deep)), "near");
    Deno.env.set("MYCNET_CONFIG", "");
    assert.equal(idIn(await findConfig(undefined, deep)), "near", "empty is as good as unset");
    Deno.env.set("MYCNET_CONFIG", join(folder, "named.json"));
    assert.equal(idIn(await findConfig(undefined, deep)), "named");
    const given = await findConfig(join("..", "..", "..", "given.json"), deep);
    assert.equal(idIn(given), "given", "relative to where the search starts");
    assert.equal(given?.path, join(folder, "given.json"));
  });
});

Deno.test("upward, a file without a mycnet key is passed over, and deno.json comes before deno.jsonc", async () => {
  await inFolder(async (folder) => {
    const inner = join(folder, "inner");
    await Deno.mkdir(inner);
    await Deno.writeTextFile(join(inner, "deno.json"), `{"imports": {}}`);
    await Deno.writeTextFile(join(folder, "deno.json"), declaring("json"));
    await Deno.writeTextFile(join(folder, "deno.jsonc"), declaring("jsonc"));
    const found = await findConfig(undefined, inner);
    assert.equal(found?.path, join(folder, "deno.json"));
    assert.equal(idIn(found), "json");
  });
});

Deno.test("a misspelt mycnet key is named, whether its file is searched for or given", async () => {
  await inFolder(async (folder) => {
    const path = join(folder, "deno.json");
    const findWith = async (key: string) => {
      await Deno.writeTextFile(path, `{ "${key}": {} } // A comment.`);
      return await findConfig(undefined, folder);
    };
    for (const key of ["mycent", "Mycnet"]) {
      await assert.rejects(findWith(key), { code: "config_invalid", message: new RegExp(key) });
    }
    for (const key of ["imports", "lint"]) assert.equal(await findWith(key), undefined);
    await Deno.writeTextFile(path, '{ "mycent": {} }');
    await assert.rejects(readConfig(path), { message: /no "mycnet" key; rename "mycent"$/ });
  });
});

Deno.test("a file that is named must be there, be readable and have the key", async () => {
  await inFolder(async (folder) => {
    const unreadable = (path: string, message: RegExp) =>
      assert.rejects(readConfig(path), { code: "config_unreadable", message });
    await unreadable(join(folder, "none.json"), /none\.json does not exist/);
    await unreadable(folder, /: /);
    const path = join(folder, "deno.json");
    await Deno.writeTextFile(path, "{}");
    await unreadable(path, /deno\.json has no "mycnet" key$/);
    for (const text of ["", "null", "5", "[]"]) {
      await Deno.writeTextFile(path, text);
      await assert.rejects(readConfig(path), { code: "config_unreadable" });
    }
    Deno.env.set("MYCNET_CONFIG", join(folder, "gone.json"));
    await assert.rejects(findConfig(undefined, folder), { code: "config_unreadable" });
  });
});

Deno.test("comments and trailing commas are fine, mistakes are named with line and column", async () => {
  const text = `{
  // A node.
  "mycnet": { "node": { "id": "a", }, /* more */ },
}`;
  assert.deepEqual(await parseConfigText(text, "x.json"), { node: { id: "a" } });
  await assert.rejects(parseConfigText(`{\n  "mycnet": {,}\n}`, "x.json"), {
    code: "config_unreadable",
    message: /^x\.json:2:14: property name expected$|^x\.json:2:14: value expected$/,
  });
});

Deno.test("a key that would become a prototype is an unknown key, not one that vanishes", async () => {
  const text = `{ "mycnet": { "node": { "id": "a", "__proto__": { "rack": "r" } } } }`;
  await assert.rejects(parseConfigText(text, "x.json"), {
    code: "config_invalid",
    message: /^x\.json:1:36: unknown key "__proto__"$/,
  });
  await assert.rejects(parseConfigText(text.replace("__p", "\\u005f_p"), "x.json"), {
    code: "config_invalid",
  });
});

const noTimer = { [Symbol.dispose]: () => {} };

/**
 * A real host whose regular timers are beaten by hand. Without `events`, file events cause no
 * reading, and a trouble is confirmed without delay.
 */
function handBeaten(events: boolean): Host & { beat(): void } {
  const real = createHost();
  const after = real.after.bind(real);
  const beats = new Set<() => void>();
  return Object.assign(real, {
    beat: () => beats.forEach((it) => it()),
    every: (_ms: number, run: () => void) => {
      beats.add(run);
      return { [Symbol.dispose]: () => void beats.delete(run) };
    },
    after: (ms: number, run: () => void) => {
      if (events) return after(ms, run);
      return ms === confirmMs ? after(0, run) : noTimer;
    },
  });
}

/** What a watcher tells, one after the other. */
class Told {
  readonly #waiting: ((value: string) => void)[] = [];
  readonly #come: string[] = [];

  readonly tell = (value: string): void => {
    const waiting = this.#waiting.shift();
    if (waiting !== undefined) waiting(value);
    else this.#come.push(value);
  };

  next(): Promise<string> {
    const come = this.#come.shift();
    return come !== undefined
      ? Promise.resolve(come)
      : new Promise((resolve) => this.#waiting.push(resolve));
  }

  /** What nobody has asked for yet. */
  get left(): readonly string[] {
    return this.#come;
  }
}

async function watched(
  events: boolean,
  test: (parts: { folder: string; path: string; told: Told; beat: () => void }) => Promise<void>,
): Promise<void> {
  const folder = await Deno.realPath(await Deno.makeTempDir());
  try {
    await Deno.mkdir(join(folder, "one"));
    await Deno.mkdir(join(folder, "two"));
    await Deno.writeTextFile(join(folder, "one", "deno.json"), declaring("one"));
    await Deno.writeTextFile(join(folder, "two", "deno.json"), declaring("two"));
    await Deno.symlink(join(folder, "one"), join(folder, "current"));
    const path = join(folder, "current", "deno.json");
    const told = new Told();
    const host = handBeaten(events);
    await using _watch = watchConfig(
      host,
      { file: await readConfig(path), expected: path, find: () => readConfig(path) },
      (file) => told.tell(idIn(file)!),
      (error) => told.tell(error.message),
    );
    await test({ folder, path, told, beat: () => host.beat() });
  } finally {
    await Deno.remove(folder, { recursive: true });
  }
}

Deno.test("a symlink that is swapped is noticed by the regular reading, though nothing tells of it", async () => {
  await watched(false, async ({ folder, told, beat }) => {
    // As orchestrators do it: a new link beside the old, renamed over it.
    await Deno.symlink(join(folder, "two"), join(folder, "next"));
    await Deno.rename(join(folder, "next"), join(folder, "current"));
    beat();
    assert.equal(await told.next(), "two");
  });
});

Deno.test("a write is told at once, not only at the next regular reading", async () => {
  await watched(true, async ({ path, told }) => {
    Deno.writeTextFileSync(path, declaring("written"));
    assert.equal(await told.next(), "written");
  });
});

Deno.test("a file that was put in place of the old one is told at once, and so is the next", async () => {
  await watched(true, async ({ folder, path, told }) => {
    for (const id of ["first", "second"]) {
      await Deno.writeTextFile(join(folder, "draft"), declaring(id));
      await Deno.rename(join(folder, "draft"), path);
      assert.equal(await told.next(), id);
      Deno.writeTextFileSync(path, declaring(`${id}, edited`));
      assert.equal(await told.next(), `${id}, edited`);
    }
  });
});

Deno.test("a database beside the file keeps its lock", async () => {
  await watched(true, async ({ folder, path, told }) => {
    const databasePath = join(folder, "current", "own.db");
    using database = new DatabaseSync(databasePath);
    database.exec("PRAGMA locking_mode=EXCLUSIVE; CREATE TABLE t (a)");
    // Events arrive in order, so those of the database have been handled before this one.
    Deno.writeTextFileSync(path, declaring("written"));
    assert.equal(await told.next(), "written");
    const reader =
      `new (await import("node:sqlite")).DatabaseSync(Deno.args[0]).exec("SELECT * FROM t")`;
    const args = ["eval", reader, databasePath];
    const other = await new Deno.Command(Deno.execPath(), { args }).output();
    assert.match(new TextDecoder().decode(other.stderr), /database is locked/);
  });
});

Deno.test("a file that is caught half written is no trouble: the next reading finds it whole", async () => {
  await watched(true, async ({ path, told, beat }) => {
    Deno.writeTextFileSync(path, "");
    beat(); // Reads the empty file; the reading after it comes once writes have settled.
    await Deno.stat(path);
    Deno.writeTextFileSync(path, declaring("whole"));
    assert.equal(await told.next(), "whole");
  });
});

Deno.test("a file that several readings in a row catch half written is no trouble", async () => {
  await inFolder(async (folder) => {
    const path = join(folder, "deno.json");
    await Deno.writeTextFile(path, declaring("old"));
    const told = new Told();
    const host = handBeaten(false);
    const readings = ["", "", "", declaring("whole")];
    const find = () => {
      Deno.writeTextFileSync(path, readings.shift()!);
      return readConfig(path);
    };
    await using _watch = watchConfig(
      Object.assign(host, { after: () => noTimer }), // No time passes.
      { file: await readConfig(path), expected: path, find },
      (file) => told.tell(idIn(file)!),
      (error) => told.tell(error.message),
    );
    for (let beats = readings.length; beats > 0; beats--) host.beat();
    assert.equal(await told.next(), "whole");
  });
});

Deno.test("each text and each trouble is told once, and a file that comes back is told again", async () => {
  await watched(false, async ({ path, told, beat }) => {
    const write = async (text: string) => {
      await Deno.writeTextFile(`${path}.new`, text);
      await Deno.rename(`${path}.new`, path); // Nobody reads it half-written.
      beat();
      beat();
    };
    await write("{ half");
    assert.match(await told.next(), /current\/deno\.json:1:/);
    await write(declaring("whole"));
    assert.equal(await told.next(), "whole");
    await Deno.remove(path);
    beat();
    beat();
    assert.match(await told.next(), /does not exist/);
    await write(declaring("whole"));
    assert.equal(await told.next(), "whole", "the end of a trouble is news");
    await write(declaring("whole"));
    await write(declaring("another"));
    assert.equal(await told.next(), "another", "the same text again is no change");
    assert.deepEqual(told.left, []);
  });
});

Deno.test("a key that is added to a file without one is told, and so is one in a nearer file", async () => {
  const folder = await Deno.realPath(await Deno.makeTempDir());
  const inner = join(folder, "inner");
  const host = handBeaten(false);
  const told = new Told();
  try {
    await Deno.mkdir(inner);
    await Deno.writeTextFile(join(folder, "deno.json"), "{}");
    const expected = join(inner, "deno.json");
    await using _watch = watchConfig(
      host,
      { file: undefined, expected, find: () => findConfig(undefined, inner) },
      (file) => told.tell(idIn(file)!),
      (error) => told.tell(error.message),
    );
    await Deno.writeTextFile(join(folder, "deno.json"), declaring("first"));
    host.beat();
    assert.equal(await told.next(), "first");
    await Deno.writeTextFile(expected, declaring("nearer"));
    host.beat();
    assert.equal(await told.next(), "nearer");
    // One further up is not the node's, whatever happens to its own.
    await Deno.remove(expected);
    host.beat();
    host.beat();
    assert.match(await told.next(), /does not exist/);
    assert.deepEqual(told.left, []);
  } finally {
    await Deno.remove(folder, { recursive: true });
  }
});
