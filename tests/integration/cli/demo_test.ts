// The demo as its user runs it, to its end.
import assert from "node:assert/strict";
import { startMycnet, tempFolder } from "../../harness/processes.ts";
import { assertNothingLeft } from "./demo_fixture.ts";

Deno.test("a demo that is kept answers at the address it shows, and ends well on Ctrl-C", async () => {
  await using folder = await tempFolder();
  await using demo = startMycnet(["demo", "--keep"], {
    env: { TMPDIR: folder.path },
    patienceMs: 120_000,
  });
  const admin = await demo.line(
    "its address",
    (line) => /kept running at (http\S+);/.exec(line)?.[1],
  );
  const probe = await fetch(`${admin}/livez`);
  assert.deepEqual([probe.status, await probe.text()], [200, ""]);
  const [, origin, code] = /dashboard: (\S+)\/#code=(\S+)/.exec(demo.stdout.join("\n"))!;
  const headers = { origin, "mycnet-code": code };
  const signedIn = await fetch(`${admin}/api/v1/session`, { method: "POST", headers });
  assert.deepEqual([signedIn.status, await signedIn.json()], [200, {}]);
  demo.signal("SIGINT");
  assert.equal((await demo.ended()).code, 0, demo.stdout.join("\n"));
  assert.match(demo.stdout.join("\n"), /The cluster survived/);
  await assertNothingLeft(folder.path);
});
