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
    assert.match(
      await check("hyphae", "call", "emails/retry"),
      /^0 allowed\n.*\nwith --kind queue: refused: .*"work"/,
    );
    assert.match(await check("hyphae", "call", "emails/retry", "--kind", "queue"), /^1 refused/);
    assert.match(
      await check("rhizomorph", "call", "a/updateMany", "--kind", "table"),
      /^1 refused/,
    );
    await declare({ allow: [{ types: ["hypha"] }] });
    assert.match(
      await check("hyphae", "send", "service"),
      /mycnet.plugins.policy.allow.0.types.0: /,
    );
  });
});

Deno.test("explain names the rule that decides, and a refusal the entry to add", async () => {
  await inFolder(async (folder) => {
    const rule = { tags: { role: "meter" }, only: true, call: ["settings/get:{id}"] };
    const mycnet = { plugins: { policy: { allow: [{ nodes: ["elm"] }, rule] } } };
    await Deno.writeTextFile(join(folder, "deno.json"), JSON.stringify({ mycnet }));
    const explain = async (...args: string[]) => {
      const io = new FakeIo();
      io.cwd = folder;
      const { code, out } = await cli(["policy", "explain", "rhizomorph/m-7", ...args], io);
      return `${code} ${out}`;
    };
    const tag = ["--tag", "role=meter"];
    assert.match(
      await explain("call", "settings/get:m-7", ...tag),
      /^0 allowed\ndecided by plugins.policy.allow\[1\]: .*"only":true/,
    );
    assert.match(await explain("call", "settings/get:m-8", ...tag), /^1 refused/);
    assert.match(
      await explain("publish", "reading.m-7", ...tag),
      /^1 refused: .* add "publish": \["reading.\{id\}"\] to that rule/,
    );
    assert.match(await explain("publish", "reading.{device}", ...tag), /^2 /);
    assert.match(await explain("publish", "reading.m-7"), /^0 allowed\ndecided by the defaults/);
  });
});
