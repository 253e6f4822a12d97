/** `mycnet join` as a command, beside a node in the same process. */
// Runs alone: it uses the default port.
import { formatToken, parseToken, tokenLimits } from "@mycnet/protocols/joining";
import assert from "node:assert/strict";
import { join } from "node:path";
import { cliRuntime } from "../../../cli/main.ts";
import { catalog } from "../../../plugins/catalog/mod.ts";
import { dialToJoin } from "../../../cli/start.ts";
import { cli, FakeIo, FakeRuntime } from "../../../cli/fakes.ts";
import { exitCodes } from "../../../cli/mod.ts";
import { invitations } from "../../../core/contracts/identity.ts";
import { nodePaths } from "../../../plugins/shared/storage/state_files.ts";
import { tagsOf } from "../../../plugins/shared/certificates/chain.ts";
import { parsePem } from "../../../plugins/shared/certificates/credentials.ts";
import { writeRemoved } from "../../../plugins/shared/node/removed_nodes.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { testAuthority } from "../../harness/test_ca.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { freePort } from "../../harness/ports.ts";
import { tempFolder } from "../../harness/processes.ts";
import { startIssuer } from "./fixture.ts";

class Runtime extends FakeRuntime {
  override readonly program = () => Promise.resolve(["/opt/my cnet", "--so"]);
  override readonly dialToJoin = dialToJoin as unknown as FakeRuntime["dialToJoin"];
}

/** A machine's working directory, in which a node is declared to listen at a port. */
async function machine(folder: string, port: number): Promise<FakeIo> {
  const io = new FakeIo();
  io.cwd = folder;
  io.variables.SYSTEMD_UNIT_PATH = join(folder, "units");
  const mycnet = { node: { bindAddress: `127.0.0.1:${port}` } };
  await Deno.writeTextFile(join(folder, "deno.json"), JSON.stringify({ mycnet }));
  return io;
}

Deno.test("join with a module but no token asks for the token", async () => {
  await using folder = await tempFolder();
  const io = await machine(folder.path, 0);
  await Deno.writeTextFile(join(folder.path, "app.ts"), "export default () => {};");
  const { code, err } = await cli(["join", "app.ts", "--service"], io, new Runtime());
  assert.equal(code, exitCodes.usage);
  assert.match(err, /pass the token[^]*unit of a node that exists/);
});

clusterTest("join prints a command that runs the project's application", async () => {
  await using cluster = await testAuthority(["a"]);
  await using a = await startIssuer(cluster, "a");
  await using folder = await tempFolder();
  const io = await machine(folder.path, freePort());
  await Deno.writeTextFile(join(folder.path, "app.ts"), "export default () => {};");
  const { token } = await a.get(invitations).invite({ type: "rhizomorph" });
  const { out, err } = await cli(["join", token, "--id", "b"], io, new Runtime());
  assert.match(out, /Next:\n {2}mycnet node app\.ts\n/, err);
});

clusterTest("join declares the node, writes its unit, and does no more the next time", async () => {
  await using cluster = await testAuthority(["a"]);
  await using a = await startIssuer(cluster, "a");
  await using folder = await tempFolder();
  const port = freePort();
  const io = await machine(folder.path, port);
  await Deno.writeTextFile(join(folder.path, "app.ts"), "export default () => {};");
  const tags = { role: "teller", shift: "a = b, + c" };
  const { token } = await a.get(invitations).invite({ type: "rhizomorph", uses: 2, tags });
  io.variables.MYCNET_JOIN_TOKEN = token;
  const line = ["join", "app.ts", "--service", "--id", "b", "--json"];
  const first = await cli(line, io, new Runtime());
  assert.equal(first.code, exitCodes.ok, first.err);
  const path = join(folder.path, "deno.json");
  const said = {
    ...{ cluster: "test", id: "b", type: "rhizomorph", joined: true },
    ...{ stateDir: join(folder.path, ".mycnet"), config: path },
    command: ["node", "app.ts", "--config", path],
    reached: `127.0.0.1:${port}`,
    service: join(folder.path, "units/mycnet-b.service"),
  };
  assert.deepEqual(JSON.parse(first.out), said);
  assert.deepEqual(JSON.parse(await Deno.readTextFile(path)).mycnet, {
    node: { bindAddress: `127.0.0.1:${port}` },
    plugins: { static: { seeds: [a.addresses[0]!.replace("tls://", "")] } },
  });
  const { certificate } = nodePaths(said.stateDir, "b");
  assert.deepEqual(tagsOf(parsePem(await Deno.readTextFile(certificate), "it")[0]!), tags);
  const unit = await Deno.readTextFile(said.service);
  assert(unit.includes(`ExecStart="/opt/my cnet" "--so" "node" "app.ts" "--config" "${path}"\n`));
  // Without the node that let it in, and without asking anybody.
  await a.stop();
  const { reached: _, ...again } = said;
  const second = await cli(line, io, new Runtime());
  assert.deepEqual(JSON.parse(second.out), { ...again, joined: false });
  assert.equal(await Deno.readTextFile(said.service), unit);
  await Deno.writeTextFile(said.service, "# An outdated unit.\n");
  const renewed = await cli(line.slice(0, -1), io, new Runtime());
  assert.match(renewed.out, /daemon-reload\n.*try-restart mycnet-b\n/);
  // A token in quotes is the same token, in the environment and on the command line.
  io.variables.MYCNET_JOIN_TOKEN = `"${token}"`;
  for (const quoted of [line, line.toSpliced(1, 0, `'${token}'`)]) {
    const { out, err } = await cli(quoted, io, new Runtime());
    assert.equal(out, second.out, err);
  }
  // The key that encrypts the state folder is found by the service as it was by the command.
  io.variables.MYCNET_STATE_KEY_PATH = "keys/state";
  assert.equal((await cli(line, io, new Runtime())).code, exitCodes.ok);
  const credential = `\nLoadCredential=mycnet.key:${join(io.cwd, "keys/state")}\n`;
  assert((await Deno.readTextFile(said.service)).includes(credential));
});

clusterTest(
  "join warns where nobody reaches the machine, and keeps out of another cluster",
  async () => {
    await using cluster = await testAuthority(["a"]);
    await using other = await testAuthority(["a"]);
    await using a = await startIssuer(cluster, "a");
    await using elsewhere = await startIssuer(other, "a");
    await using folder = await tempFolder();
    const io = await machine(folder.path, freePort());
    const { token } = await a.get(invitations).invite();
    const nobody = `127.0.0.1:${freePort()}`;
    const place = ["--datacenter", "ams", "--rack", "r12"];
    const joined = await cli(["join", token, "--advertise", nobody, ...place], io, new Runtime());
    assert.equal(joined.code, exitCodes.ok, joined.err);
    const { node } = JSON.parse(await Deno.readTextFile(`${folder.path}/deno.json`)).mycnet;
    assert.deepEqual([node.datacenter, node.rack], ["ams", "r12"]);
    assert.match(joined.out, /^Joined the cluster test as /);
    assert.match(joined.err, new RegExp(`Warning: .* could not reach this machine at ${nobody}`));
    const { token: foreign } = await elsewhere.get(invitations).invite();
    const refused = await cli(["join", foreign], io, new Runtime());
    assert.match(
      refused.err,
      /belongs to cluster "test", but the token is for a different cluster/,
    );
  },
);

clusterTest("join asks only a full node behind NAT to open a port", async () => {
  await using cluster = await testAuthority(["a"]);
  await using a = await startIssuer(cluster, "a");
  for (const type of ["rhizomorph", "sclerotia"] as const) {
    await using folder = await tempFolder();
    const io = Object.assign(new FakeIo(), { cwd: folder.path });
    // The machine dials from 127.0.0.1, where it does not listen.
    const mycnet = { node: { id: type, bindAddress: `127.0.0.2:${freePort()}` } };
    await Deno.writeTextFile(join(folder.path, "deno.json"), JSON.stringify({ mycnet }));
    const { token } = await a.get(invitations).invite({ type, trusted: true });
    const { code, err } = await cli(["join", token], io, new Runtime());
    assert.equal(code, exitCodes.ok, err);
    assert.match(err, /could not reach this machine/);
    assert.equal(/Warning|Open that port/.test(err), type === "sclerotia", err);
  }
});

clusterTest(
  "a client that joins beside other nodes is administered at a port of its own",
  async () => {
    await using cluster = await testAuthority(["a"]);
    await using a = await startIssuer(cluster, "a");
    await using folder = await tempFolder();
    using _taken = listenUnlessTaken(7080);
    const io = new FakeIo();
    io.cwd = folder.path;
    const { token } = await a.get(invitations).invite({ type: "hyphae", trusted: true });
    const joined = await cli(["join", token], io, new Runtime());
    assert.equal(joined.code, exitCodes.ok, joined.err);
    const { mycnet } = JSON.parse(await Deno.readTextFile(join(folder.path, "deno.json")));
    assert.match(mycnet.plugins.admin?.bindAddress, /^127\.0\.0\.1:7(08[1-9]|09\d|1[0-2]\d)$/);
  },
);

/** Sees to it that a port of this machine is in use. */
function listenUnlessTaken(port: number): Disposable {
  try {
    return Deno.listen({ hostname: "127.0.0.1", port });
  } catch (error) {
    if (error instanceof Deno.errors.AddrInUse) return { [Symbol.dispose]() {} };
    throw error;
  }
}

clusterTest(
  "a machine that joins anew is who its configuration says, or it says who it is now",
  async () => {
    await using cluster = await testAuthority(["a"]);
    await using a = await startIssuer(cluster, "a");
    for (const [declared, expected] of [["web", /^web$/], ["a", /^a-[0-9a-f]+$/]] as const) {
      await using folder = await tempFolder();
      const io = await machine(folder.path, freePort());
      const path = join(folder.path, "deno.json");
      const mycnet = JSON.parse(await Deno.readTextFile(path)).mycnet;
      mycnet.node.id = declared;
      await Deno.writeTextFile(path, JSON.stringify({ mycnet }));
      const { token } = await a.get(invitations).invite();
      const joined = await cli(["join", token, "--json"], io, new Runtime());
      assert.equal(joined.code, exitCodes.ok, joined.err);
      const { id } = JSON.parse(joined.out);
      assert.match(id, expected);
      assert.equal(JSON.parse(await Deno.readTextFile(path)).mycnet.node.id, id);
    }
  },
);

clusterTest("a machine that starts again with another token is the node that it was", async () => {
  await using cluster = await testAuthority(["a"]);
  await using a = await startIssuer(cluster, "a");
  await using folder = await tempFolder();
  const io = await machine(folder.path, freePort());
  const enter = async (...options: string[]) => {
    const { token } = await a.get(invitations).invite({ type: "rhizomorph" });
    const { code, out, err } = await cli(["join", token, "--json", ...options], io, new Runtime());
    assert.equal(code, exitCodes.ok, err);
    return JSON.parse(out).id;
  };
  const id = await enter();
  assert.equal(await enter(), id);
  const { removed } = nodePaths(join(folder.path, ".mycnet"), id);
  const itself = { id, count: 1, keys: [], spared: [] };
  await writeRemoved(removed, { removed: [itself], keyEpoch: 0 }, createHost());
  const heir = await enter();
  assert.notEqual(heir, id, "who was removed has to join anew");
  assert.equal(await enter("--id", "other"), "other", "whoever wants another node names it");
});

clusterTest("invite says when no other machine can use the token", async () => {
  for (const [address, isTold] of [["127.0.0.1:7000", true], ["10.0.0.1:7000", false]] as const) {
    const token = formatToken({
      id: new Uint8Array(tokenLimits.idBytes),
      secret: new Uint8Array(tokenLimits.secretBytes),
      addresses: [address],
      authority: new Uint8Array(32),
      type: "sclerotia",
      expiresAt: Date.now(),
    });
    await using server = Deno.serve(
      { port: 0, hostname: "127.0.0.1", onListen() {} },
      () => Response.json({ token, uses: 1, expiresAt: Date.now() }, { status: 201 }),
    );
    const io = new FakeIo();
    io.variables.MYCNET_TOKEN = "0123456789abcdef";
    const line = ["invite", "--admin", `http://127.0.0.1:${server.addr.port}`];
    const { code, out, err } = await cli(line, io, new Runtime());
    assert.equal(code, exitCodes.ok, err);
    assert.equal(out, `mycnet join ${token}\n`);
    assert.equal(
      /127\.0\.0\.1:7000 is reachable only from this machine.*--address/i.test(err),
      isTold,
      err,
    );
  }
});

clusterTest("a machine that is refused keeps nothing of it", async () => {
  await using cluster = await testAuthority(["a"]);
  await using a = await startIssuer(cluster, "a");
  await using folder = await tempFolder();
  const io = await machine(folder.path, freePort());
  const { token } = await a.get(invitations).invite();
  a.get(invitations).revoke(parseToken(token).id.toHex());
  const refused = await cli(["join", token], io, new Runtime());
  assert.equal(refused.code, exitCodes.refused, refused.err);
  const left = await Array.fromAsync(Deno.readDir(folder.path), ({ name }) => name);
  assert.deepEqual(left, ["deno.json"]);
});

clusterTest("a node whose certificate expired while it was off joins again as itself", async () => {
  await using cluster = await testAuthority(["a"]);
  await using a = await startIssuer(cluster, "a");
  await using folder = await tempFolder();
  const io = await machine(folder.path, freePort());
  const join = async () => {
    const { token } = await a.get(invitations).invite({ type: "rhizomorph", node: "b" });
    const { code, err } = await cli(["join", token, "--id", "b"], io, new Runtime());
    assert.equal(code, exitCodes.ok, err);
  };
  await join();
  const { certificate, privateKey, dir } = nodePaths(`${folder.path}/.mycnet`, "b");
  const key = await Deno.readTextFile(privateKey);
  const before = await Deno.readTextFile(certificate);
  await Deno.writeTextFile(`${dir}/delivery.db`, "what waits");
  await join();
  assert.equal(await Deno.readTextFile(privateKey), key);
  assert.notEqual(await Deno.readTextFile(certificate), before);
  assert.equal(await Deno.readTextFile(`${dir}/delivery.db`), "what waits");
});

Deno.test("join says what is wrong with a token, and where one comes from", async () => {
  assert.match((await cli(["join"])).err, /mycnet invite/);
  assert.match(
    (await cli(["join", "mycnet_mAHE"])).err,
    /corrupt or incomplete: copy the whole token/,
  );
  assert.equal((await cli(["join", "abc"])).code, exitCodes.usage);
});

clusterTest(
  "join adds no plugin to a file without the defaults, but to find the cluster",
  async () => {
    await using cluster = await testAuthority(["a"]);
    await using a = await startIssuer(cluster, "a");
    using _taken = Deno.listen({ hostname: "127.0.0.1", port: 7080 });
    const runtime = cliRuntime({ catalog }, new FakeRuntime().invocation, dialToJoin);
    const cases = [
      [{}, ["static"]],
      [{ dns: { name: "cluster.example" } }, ["dns"]],
      [{ prometheus: {} }, ["admin", "prometheus", "static"]],
    ] as const;
    for (const [at, [plugins, expected]] of cases.entries()) {
      await using folder = await tempFolder();
      const path = join(folder.path, "deno.json");
      await Deno.writeTextFile(path, JSON.stringify({ mycnet: { defaults: false, plugins } }));
      const { token } = await a.get(invitations).invite({ type: "rhizomorph" });
      const io = Object.assign(new FakeIo(), { cwd: folder.path });
      const { code, err } = await cli(["join", token, "--id", `b${at}`], io, runtime);
      assert.equal(code, exitCodes.ok, err);
      const { mycnet } = JSON.parse(await Deno.readTextFile(path));
      assert.deepEqual(Object.keys(mycnet.plugins).sort(), expected);
    }
  },
);
