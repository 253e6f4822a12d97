// A name is public once the manual shows it. `deno task check` proves that shown imports exist.
import assert from "node:assert/strict";
import { currentRelease } from "../../plugins/shared/node/release.ts";
import { rootPath, tempFolder } from "../harness/processes.ts";
import { previousRelease, unpackInto } from "../upgrade/releases.ts";
import { PublicApi, shownNames } from "./public_names.ts";

const api = new PublicApi(rootPath);
const shown = shownNames(rootPath);
const needed = api.withNeeded(
  api.exports.filter(({ name }) => shown.has(name)).map(({ symbol }) => symbol),
);

Deno.test("each export is shown in the manual, or is a type that a shown name needs", () => {
  const others = api.exports.filter(({ symbol }) => !needed.has(symbol));
  assert.deepEqual(others.map(({ specifier, name }) => `${specifier} ${name}`), []);
});

Deno.test("each type that a shown name needs is exported, or is marked @internal", () => {
  const missing = needed.difference(new Set(api.exports.map(({ symbol }) => symbol)));
  assert.deepEqual(Array.from(missing, ({ name }) => name), []);
});

Deno.test("each export that the previous manual showed remains, or has an upgrade step", async () => {
  await using folder = await tempFolder();
  await unpackInto(folder.path, previousRelease);
  const wasShown = shownNames(folder.path);
  const before = new PublicApi(folder.path).exports.filter(({ name }) => wasShown.has(name));
  assert.ok(before.some(({ name }) => name === "createNode"));

  const changelog = await Deno.readTextFile(`${rootPath}CHANGELOG.md`);
  const steps = changelog.split("\n## ").find((it) => it.startsWith(`Release ${currentRelease}\n`));
  const gone = before.filter(({ specifier, name }) =>
    !api.exports.some((it) => it.specifier === specifier && it.name === name) &&
    !steps.includes(`\`${name}\``)
  );
  assert.deepEqual(gone.map(({ specifier, name }) => `${specifier} ${name}`), []);
});
