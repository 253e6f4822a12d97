import assert from "node:assert/strict";
import { join } from "node:path";
import { cli, FakeIo, inFolder } from "../../fakes.ts";

Deno.test("a policy is tried before any node takes it over", async () => {
  await inFolder(async (folder) => {
    const policy = {
      allow: [{ nodes: ["camera-1"], serve: ["camera"] }],
      callers: { bank: [{ types: ["rhizomorph"], tags: { role: "teller" } }] },
    };
    const path = join(folder, "deno.json");
    const declare = (policy: unknown) =>
      Deno.writeTextFile(path, JSON.stringify({ mycnet: { plugins: { policy } } }));
    await declare(policy);
    const check = async (...args: string[]) => {
      const io = new FakeIo();
      io.cwd = folder;
      const { code, out, err } = await cli(["policy", "check", ...args], io);
      return `${code} ${out}${err}`.trim();
    };
    assert.equal(await check("hyphae/camera-1", "serve", "camera"), "0 allowed");
    assert.match(
      await check("hyphae/camera-2", "serve", "camera"),
      /^1 refused: "camera-2" is a hyphae/,
    );
    assert.match(await check("hyphae", "send", "consensus"), /^1 refused/);
    assert.equal(await check("hyphae", "send", "service"), "0 allowed");
    assert.equal(await check("rhizomorph", "call", "bank", "--tag", "role=teller"), "0 allowed");
    assert.match(await check("rhizomorph", "call", "bank"), /^1 refused/);
    assert.equal(await check("hyphae", "call", "greeter"), "0 allowed");
    assert.match(await check("hyphae", "send", "consensu"), /^2 .*did you mean "consensus"/);
    await declare({ allow: [{ types: ["hypha"] }] });
    assert.match(
      await check("hyphae", "send", "service"),
      /mycnet.plugins.policy.allow.0.types.0: /,
    );
  });
});
