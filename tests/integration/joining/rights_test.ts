/** What a machine gets when it joins or is invited again: its type, tags, policy and unit. */
import assert from "node:assert/strict";
import { readdir } from "node:fs/promises";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { cli, FakeIo, FakeRuntime } from "../../../cli/fakes.ts";
import { exitCodes } from "../../../cli/mod.ts";
import { dialToJoin } from "../../../cli/start.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { invitations, peers } from "../../../core/mod.ts";
import { createNode, type Node } from "../../../mod.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { tempFolder } from "../../harness/processes.ts";
import { type TestAuthority, testAuthority } from "../../harness/test_ca.ts";
import { invite, Machine, startIssuer } from "./fixture.ts";

const runtime = Object.assign(new FakeRuntime(), {
  program: () => Promise.resolve(["/opt/mycnet"]),
  dialToJoin,
});

const tags = { role: "meter" };
const meter = { type: "rhizomorph", tags } as const;
const policy = { allow: [{ tags, only: true, publish: ["reading.{id}"] }] };

function startHub({ stateDir }: TestAuthority, id: string, seeds: string[] = []): Promise<Node> {
  return createNode({
    config: false,
    host: createHost({ log() {} }),
    node: { id, stateDir, bindAddress: "127.0.0.1:0" },
    plugins: { admin: false, swim: false, static: { seeds }, policy },
  });
}

async function machine(folder: string, mycnet: object): Promise<FakeIo> {
  const io = Object.assign(new FakeIo(), { cwd: folder });
  io.variables.SYSTEMD_UNIT_PATH = join(folder, "units");
  await Deno.writeTextFile(join(folder, "deno.json"), JSON.stringify({ mycnet }));
  return io;
}

async function rightsOf(...args: Parameters<typeof invite>): Promise<object> {
  const { type, tags } = await invite(...args);
  return { type, tags };
}

clusterTest("inviting a known id keeps its type and tags, on any full node", async () => {
  await using cluster = await testAuthority(["a", "b"]);
  {
    await using before = await startHub(cluster, "a");
    await new Machine("device").join((await invite(before, meter)).read);
  }
  await using a = await startHub(cluster, "a");
  await using b = await startHub(cluster, "b", [...a.addresses]);
  await b.get(peers).connect("a");
  const node = "device";
  const trusted = true;
  for (const hub of [a, b]) assert.deepEqual(await rightsOf(hub, { node }), meter);
  assert.deepEqual(await rightsOf(a, { node, type: "hyphae" }), { type: "hyphae", tags });
  assert.deepEqual(await rightsOf(a, { node, tags: {}, trusted }), {
    type: "rhizomorph",
    tags: {},
  });

  const till = { role: "till" };
  await new Machine(node).join((await invite(b, { node, tags: till, trusted })).read);
  assert.deepEqual(await rightsOf(a, { node, trusted }), { type: "rhizomorph", tags: till });
});

clusterTest("under a confining rule, an invitation does not guess rights", async () => {
  await using cluster = await testAuthority(["a"]);
  {
    await using before = await startHub(cluster, "a");
    await new Machine("device").join((await invite(before, meter)).read);
  }
  {
    // Earlier releases have no such table.
    using issued = new DatabaseSync(join(cluster.stateDir, "nodes/a/issued.db"));
    issued.exec("DROP TABLE granted");
  }
  await using a = await startHub(cluster, "a");
  await assert.rejects(invite(a, { node: "devcie" }), /no reachable full node knows "devcie"/);
  await assert.rejects(invite(a, { node: "device" }), /tags: those of "device" were not recorded/);
  assert.deepEqual(await rightsOf(a, { node: "device", tags }), meter);
});

clusterTest("under a confining rule, a worker must be confined or trusted", async () => {
  await using cluster = await testAuthority(["a"]);
  await using a = await startHub(cluster, "a");
  const tokens = a.get(invitations);
  assert.equal((await tokens.invite(meter)).confined, true);
  for (const options of [{ ...meter, tags: { role: "metre" } }, { type: "rhizomorph" }] as const) {
    await assert.rejects(tokens.invite(options), { message: /^trusted: /, remedy: /--trusted/ });
    assert.equal((await tokens.invite({ ...options, trusted: true })).confined, false);
  }
  for (const options of [{}, { tags }, { tags: { role: "metre" } }, { trusted: true }]) {
    await assert.rejects(tokens.invite(options), { message: /^type: /, remedy: /--type/ });
  }
  assert.equal((await tokens.invite({ type: "sclerotia", tags })).confined, false);
  assert.equal(tokens.list().length, 4, "a refused token is not stored");
});

clusterTest("without a rule, a fleet needs a type, and a client must be trusted", async () => {
  await using cluster = await testAuthority(["a"]);
  await using a = await startIssuer(cluster, "a");
  const tokens = a.get(invitations);
  assert.equal((await tokens.invite()).type, "sclerotia");
  await assert.rejects(tokens.invite({ uses: 2 }), { message: /^type: .*2 machines/ });
  assert.equal((await tokens.invite({ type: "rhizomorph", uses: 2 })).uses, 2);
  await assert.rejects(tokens.invite({ type: "hyphae" }), { message: /^trusted: / });
  await new Machine("phone").join((await invite(a, { type: "hyphae", trusted: true })).read);
  await assert.rejects(tokens.invite({ node: "phone" }), { message: /^trusted: / });
});

clusterTest("join brings a confining policy along, in place of an outdated one", async () => {
  await using cluster = await testAuthority(["a"]);
  await using a = await startHub(cluster, "a");
  const { token } = await a.get(invitations).invite({ ...meter, uses: 3 });
  const files = [
    [{}, /Copying the cluster's policy/],
    [{ policy: { allow: [] } }, /Replacing the policy/],
    [{ policy }, /^$/],
  ] as const;
  for (const [plugins, note] of files) {
    await using folder = await tempFolder();
    const io = await machine(folder.path, { node: { bindAddress: "127.0.0.1:0" }, plugins });
    const { code, err } = await cli(["join", token], io, runtime);
    assert.equal(code, exitCodes.ok, err);
    assert.match(err, note);
    const { mycnet } = JSON.parse(await Deno.readTextFile(join(folder.path, "deno.json")));
    assert.deepEqual(mycnet.plugins.policy, policy);
  }
});

clusterTest("a node that init has created gets its unit, with or without a token", async () => {
  await using cluster = await testAuthority(["a"]);
  await using a = await startHub(cluster, "a");
  await using folder = await tempFolder();
  const io = await machine(folder.path, { node: { stateDir: cluster.stateDir } });
  const { token } = await a.get(invitations).invite({ type: "sclerotia" });
  for (const given of [[], [token]]) {
    const line = ["join", ...given, "--service", "--json"];
    const { code, out, err } = await cli(line, io, runtime);
    assert.equal(code, exitCodes.ok, err);
    const { id, joined, service } = JSON.parse(out);
    assert.deepEqual({ id, joined }, { id: "a", joined: false });
    assert.match(await Deno.readTextFile(service), /^SuccessExitStatus=75$/m);
  }
  assert.deepEqual(a.get(invitations).list()[0].joined, []);
});

clusterTest("of several nodes in a folder, --id chooses the one that gets a unit", async () => {
  await using cluster = await testAuthority(["a", "b"]);
  await using folder = await tempFolder();
  const io = await machine(folder.path, { node: { stateDir: cluster.stateDir } });
  assert.match((await cli(["join", "--service"], io, runtime)).err, /several nodes: a, b/);
  const { out } = await cli(["join", "--service", "--id", "b", "--json"], io, runtime);
  assert.match(await Deno.readTextFile(JSON.parse(out).service), /"--id" "b"$/m);
});

clusterTest("a token of another type adds its node beside the one that init created", async () => {
  await using cluster = await testAuthority(["a"]);
  await using a = await startHub(cluster, "a");
  await using folder = await tempFolder();
  const io = await machine(folder.path, { node: { stateDir: cluster.stateDir } });
  const { token } = await a.get(invitations).invite({ type: "hyphae", trusted: true });
  const { code, out, err } = await cli(["join", token, "--service", "--json"], io, runtime);
  assert.equal(code, exitCodes.ok, err);
  const { type, joined } = JSON.parse(out);
  assert.deepEqual({ type, joined }, { type: "hyphae", joined: true });
});

// Only root can give a folder to another user.
if (Deno.uid() === 0) {
  clusterTest("what root writes to a user's state folder belongs to that user", async () => {
    await using cluster = await testAuthority(["a"]);
    await using a = await startHub(cluster, "a");
    await using folder = await tempFolder();
    const stateDir = join(folder.path, "state");
    const user = 54_321;
    await Deno.mkdir(stateDir);
    await Deno.chown(stateDir, user, user);
    const io = await machine(folder.path, { node: { stateDir, bindAddress: "127.0.0.1:0" } });
    for (const attempt of ["first join", "renewal"]) {
      const { token } = await a.get(invitations).invite({ ...meter, node: "device" });
      const { code, err } = await cli(["join", token, "--id", "device"], io, runtime);
      assert.equal(code, exitCodes.ok, err);
      const names = await readdir(stateDir, { recursive: true });
      assert.ok(names.includes("nodes/device/key.pem"));
      const ofRoot = names.filter((it) => Deno.statSync(join(stateDir, it)).uid !== user);
      assert.deepEqual(ofRoot, [], attempt);
    }
  });
}
