import assert from "node:assert/strict";
import { EndedSessions } from "./ended_sessions.ts";

const host = { wallTime: () => 1000, id: () => crypto.randomUUID(), log: { warn() {} } };

async function opened(path: string): Promise<EndedSessions> {
  const ended = new EndedSessions(host, path);
  await ended.load();
  return ended;
}

Deno.test("a session stays ended after a restart, after many others, and after damage", async () => {
  const folder = await Deno.makeTempDir();
  try {
    const path = `${folder}/admin.ended`;
    await (await opened(path)).add("admin", 2000);
    const restarted = await opened(path);
    assert.deepEqual([restarted.has("admin", 0, 2000), restarted.has("admin", 0, 2001)], [
      true,
      false,
    ]);
    for (let i = 0; i < 260; i++) await restarted.add("admin", 3000 + i);
    assert.deepEqual([restarted.has("admin", 0, 2000), restarted.has("other", 0, 2000)], [
      true,
      false,
    ]);

    await Deno.writeTextFile(path, "[[");
    const damaged = await opened(path);
    assert.deepEqual([damaged.has("admin", 0, 2000), damaged.has("admin", 1000, 9000)], [
      true,
      false,
    ]);
  } finally {
    await Deno.remove(folder, { recursive: true });
  }
});
