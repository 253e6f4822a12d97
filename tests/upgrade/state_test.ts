// What each release stored opens with the current code, and the previous release opens what that stores.
import assert from "node:assert/strict";
import { cp } from "node:fs/promises";
import { formatVersions } from "../../plugins/shared/storage/formats.ts";
import { rootPath, tempFolder } from "../harness/processes.ts";
import { databaseLayout, folderLayout } from "./layout.ts";
import { assertFixturesOpen, readFolder } from "./readers.ts";
import { previousRelease, releases } from "./releases.ts";
import { Runtime } from "./runtimes.ts";
import { optionsFor, unpackFixture, variantsOf } from "./state_fixtures.ts";

const firstContents = {
  cluster: "fixture",
  adminStatus: 200,
  messages: ["first", "second", "third"],
  gossipMembers: 2,
};

const allContents = {
  ...firstContents,
  settings: { "in-snapshot": "one", "in-journal": "two" },
  flags: { colour: "green" },
  cron: { name: "report", firstRun: "done" },
  removals: 1,
  certified: ["certified", "gone"],
  invitations: [{ node: "guest", tags: { team: "blue" } }],
  seedFile: ["network", "node"],
  backup: { "in-snapshot": "one" },
};

Deno.test("the state folder of each release opens with all its contents", (t) =>
  assertFixturesOpen(t, {
    contents: "state",
    releases,
    inFolder: (release) => release === 1 ? firstContents : allContents,
  }));

/** Tables of this release that the previous one never reads, by the end of their file's path. */
const ignoredTables: Record<string, string> = {};

/** Files of this release that the previous one never reads. */
const ignoredFiles: string[] = ["state/nodes/a/lock.shared"];

function withoutIgnored(layout: Record<string, unknown>): Record<string, unknown> {
  for (const path of ignoredFiles) delete layout[path];
  for (const [file, table] of Object.entries(ignoredTables)) {
    const path = Object.keys(layout).find((it) => it.endsWith(file))!;
    const database = layout[path] as { schema: string[] };
    database.schema = database.schema.filter((it) => !it.startsWith(`CREATE TABLE ${table} `));
  }
  return layout;
}

for (const variant of variantsOf(previousRelease)) {
  Deno.test(`a new ${variant} state folder has the formats of the previous release, which opens it`, async () => {
    await using folder = await tempFolder();
    const [before, now] = [`${folder.path}/before`, `${folder.path}/now`];
    await unpackFixture(previousRelease, variant, before);
    await Deno.mkdir(now);
    await Runtime.current.run("write_state.ts", [now, `${previousRelease}`], optionsFor(variant));
    // If this fails, a format has changed: see "Changing a format" in CONTRIBUTING.md.
    assert.deepEqual(withoutIgnored(await folderLayout(now)), await folderLayout(before));
    await using previous = await Runtime.of(previousRelease);
    assert.deepEqual(await readFolder(previous, "state", now, variant), allContents);
  });
}

Deno.test("a migration of delivery.db that is killed leaves the old schema or the new one", async () => {
  await using folder = await tempFolder();
  const fixture = `${folder.path}/fixture`;
  await unpackFixture(1, "plain", fixture);
  let copies = 0;
  // Of a copy, so that each start has to recover from the kill by itself.
  const layout = async () => {
    const copy = `${folder.path}/${++copies}`;
    await cp(`${fixture}/state/nodes/a`, copy, { recursive: true });
    return databaseLayout(`${copy}/delivery.db`);
  };
  const killAfter = async (statement: string) => {
    await using child = Runtime.current.start("killed_migration.ts", [fixture, statement]);
    assert.equal((await child.ended()).signal, "SIGKILL", child.stderr.join("\n"));
  };
  const old = await layout();
  assert.equal(old.version, 1);
  for (const statement of ["ALTER TABLE", "DELETE FROM meta", "PRAGMA user_version ="]) {
    await killAfter(statement);
    assert.deepEqual(await layout(), old, statement);
  }
  await killAfter("COMMIT");
  assert.equal((await layout()).version, formatVersions["delivery.db"]);
  assert.deepEqual(await readFolder(Runtime.current, "state", fixture, "plain"), firstContents);
});

Deno.test("plugins/shared/storage/README.md has the version of every format", async () => {
  const page = await Deno.readTextFile(`${rootPath}plugins/shared/storage/README.md`);
  const rows = page.split("\n").map((line) => line.split("|").map((it) => it.trim()));
  for (const [format, version] of Object.entries(formatVersions)) {
    const name = format === "journal" ? "raft-*.journal" : format; // Not the shard journal.
    const row = rows.find((cells) => cells[1]?.toLowerCase().includes(name));
    assert.equal(row?.[2], String(version), format);
  }
});
