/** Nodes with `interop: "memberlist"` in one cluster with programs built on HashiCorp's memberlist. */
import { decodeTags } from "@mycnet/protocols/serf";
import assert from "node:assert/strict";
import type { Node } from "../../mod.ts";
import { buildMemberlistPeer, memberlistMissing, MemberlistPeer } from "../harness/memberlist.ts";
import { type TempFolder, tempFolder } from "../harness/processes.ts";
import {
  change,
  gossipAddress,
  type GossipOptions,
  startGossiping,
  stateAt,
  until,
} from "./gossip.ts";

const missing = memberlistMissing();
if (missing !== undefined) console.error(`The memberlist tests cannot run here: ${missing}`);
const ignore = missing !== undefined && Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";

let build: TempFolder;
let program: string;
if (!ignore) {
  Deno.test.beforeAll(async () => {
    build = await tempFolder();
    program = await buildMemberlistPeer(build.path);
  });
  Deno.test.afterAll(async () => await build[Symbol.asyncDispose]());
}

const key = (byte: number) => new Uint8Array(32).fill(byte).toBase64();

function startNode(options: GossipOptions): Promise<Node> {
  return startGossiping({ ...options, swim: { interop: "memberlist" } });
}

/** Changes the metadata on both sides, and waits until each has seen the other's. */
async function exchangeMetadata(node: Node, peer: MemberlistPeer, value: string): Promise<void> {
  await peer.run("meta", value);
  await until(node, "the peer's metadata", (all) => all.some((it) => it.tags.role === value));
  node.membership!.setTags({ note: value });
  await peer.until("the node's tags", (all) => decodeTags(all.get(node.id)!).note === value);
}

Deno.test("joins, metadata and leaves pass in both directions", { ignore }, async () => {
  await using folder = await tempFolder();
  await using first = await MemberlistPeer.start(program, { name: "first" });
  await using node = await startNode({ id: "node", stateDir: folder.path, join: [first.address] });
  await first.until("the node", (all) => all.has("node"));
  await using second = await MemberlistPeer.start(program, { name: "second" });
  await second.run("join", gossipAddress(node));
  await until(node, "three members", (all) => all.length === 3);
  await exchangeMetadata(node, first, "zone-a");

  await second.run("leave");
  await until(node, "the peer's leave", () => stateAt(node, "second") === "left");
  await node.stop();
  await first.until("the node's leave", (all) => !all.has("node"));
});

Deno.test("a killed program fails, and is found again after a restart", { ignore }, async () => {
  await using folder = await tempFolder();
  await using peer = await MemberlistPeer.start(program, { name: "peer" });
  await using node = await startNode({ id: "node", stateDir: folder.path, join: [peer.address] });
  await until(node, "the peer", (all) => all.length === 2);
  await peer.child.kill();
  await until(node, "the failure", () => stateAt(node, "peer") === "dead");
  const recovered = change(node, "the recovery", ({ type }) => type === "recovered");
  await using again = await MemberlistPeer.start(program, { name: "peer", port: peer.port });
  await recovered;
  await again.until("the node", (all) => all.has("node"));
});

Deno.test("keys rotate member by member, and the old key is refused", { ignore }, async () => {
  await using folder = await tempFolder();
  await using peer = await MemberlistPeer.start(program, { name: "peer", key: key(1) });
  await using node = await startNode({ id: "node", stateDir: folder.path, key: key(1) });
  assert.equal(await node.membership!.join([peer.address]), 1);
  await peer.until("the node", (all) => all.has("node"));
  const { keyring } = node.membership!;
  for (const [step, byte] of [["install", 2], ["use", 2], ["remove", 1]] as const) {
    assert.deepEqual((await keyring(step, key(byte))).failures, {}, step);
    await peer.run(step, key(byte));
  }
  assert.match((await keyring("remove", key(2))).failures.node, /primary key/);
  assert.match((await keyring("use", key(3))).failures.node, /not installed/);
  assert.deepEqual((await keyring("list")).keys, { [key(2)]: 1 });
  await exchangeMetadata(node, peer, "rotated");
  await using outsider = await MemberlistPeer.start(program, { name: "outsider", key: key(1) });
  await assert.rejects(outsider.run("join", gossipAddress(node)));
});

Deno.test("a node in Serf mode refuses a program and names the setting", { ignore }, async () => {
  await using folder = await tempFolder();
  const remedy = Promise.withResolvers<unknown>();
  await using peer = await MemberlistPeer.start(program, { name: "peer" });
  await using node = await startGossiping({
    id: "node",
    stateDir: folder.path,
    log: (_level, message, fields) => {
      if (message.includes("Rejected gossip from another")) remedy.resolve(fields.remedy);
    },
  });
  await assert.rejects(node.membership!.join([peer.address]), /bare memberlist/);
  await assert.rejects(peer.run("join", gossipAddress(node)), /protocol version/i);
  assert.match(String(await remedy.promise), /plugins\.swim\.interop/);
});
