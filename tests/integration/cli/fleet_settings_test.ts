// The steps of docs/guides/fleet-settings.md, with that guide's program and commands.
import assert from "node:assert/strict";
import { waitFor } from "../../harness/wait.ts";
import { engineTest } from "./coordinated.ts";

const root = new URL("../../../", import.meta.url);
const guide = await Deno.readTextFile(new URL("docs/guides/fleet-settings.md", root));

engineTest("a fleet keeps its settings through a bad value, and recovers", async (lab) => {
  const { nodes: [, reader], mycnet } = lab;
  const [, source] = /```ts\n(.*?)```/s.exec(guide)!;
  const program = await import(`data:text/typescript,${encodeURIComponent(source)}`);
  const [first, bad, repair] = guide.match(/^mycnet store set .*$/gm)!
    .map((line) => line.replaceAll("'", "").split(" ").slice(1));
  program.default(reader);

  await waitFor("the first write", async () => (await mycnet(...first)).code === 0);
  await waitFor("the new settings", () => program.settings.origin === "green");
  assert.match((await mycnet(...bad)).err, /not checked against a schema/);
  await waitFor("the store's name in health", () => /"fleet"/.test(`${reader.health().reasons}`));
  assert.deepEqual(program.settings, { origin: "green", cacheSeconds: 60 });
  await mycnet(...repair);
  await waitFor("the recovery", () => !/"fleet"/.test(`${reader.health().reasons}`));
});
