/** What an adversary may try against machines that join, and against those that let them in. */
import { encodeJoin, joinProtocol, maxGuesses, readAnswer } from "@mycnet/protocols/joining";
import assert from "node:assert/strict";
import { connect, createServer, type Server, type Socket } from "node:net";
import { connect as connectTls, createServer as createTlsServer, type TLSSocket } from "node:tls";
import { dialToJoin } from "../../../cli/start.ts";
import { invitations, nodeRemoval } from "../../../core/contracts/identity.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { maxJoiners } from "../../../plugins/cluster/identity/invitations/join_server.ts";
import { JoinConversation } from "../../../plugins/cluster/identity/join_conversation.ts";
import { parsePem } from "../../../plugins/shared/certificates/credentials.ts";
import { patienceMs } from "../../harness/wait.ts";
import { testAuthority } from "../../harness/test_ca.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { invite, Machine, redirected, startIssuer } from "./fixture.ts";

/** A server that listens on loopback until it is disposed of. */
async function listening(server: Server): Promise<{ port: number } & AsyncDisposable> {
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  return {
    port: (server.address() as { readonly port: number }).port,
    [Symbol.asyncDispose]: () => new Promise((resolve) => server.close(() => resolve())),
  };
}

clusterTest("a man in the middle who answers himself is told nothing", async () => {
  await using cluster = await testAuthority(["a"]);
  await cluster.issue([{ id: "phone", type: "hyphae" }]);
  await using foreign = await testAuthority(["a"]);
  await using a = await startIssuer(cluster, "a");
  const { read } = await invite(a);
  // He shows the authorities that the token names, which are no secret, and a certificate of his own.
  const { authorities } = await cluster.credentials("a");
  for (
    const [own, why] of [
      [await foreign.credentials("a"), /token was not sent to \S+: its certificate is invalid/],
      [
        await cluster.credentials("phone"),
        /token was not sent to \S+: it is "phone", which is not a full node/,
      ],
    ] as const
  ) {
    const heard: Uint8Array[] = [];
    const options = { cert: own.certificate, key: own.privateKey, ALPNProtocols: [joinProtocol] };
    const server = createTlsServer(options, (socket: TLSSocket) => {
      socket.on("error", () => {});
      socket.on("data", (bytes: Uint8Array) => heard.push(bytes));
      socket.write(encodeJoin({ authorities, challenge: new Uint8Array(32) }));
    });
    await using man = await listening(server);
    await assert.rejects(new Machine("b").join(redirected(read, man.port)), {
      code: "identity_invalid",
      message: why,
    });
    assert.deepEqual(heard, []);
  }
  await new Machine("b").join(read); // And the token still counts.
});

clusterTest("a man in the middle who relays a join does not see its secret", async () => {
  await using cluster = await testAuthority(["a"]);
  await using a = await startIssuer(cluster, "a");
  const { read } = await invite(a, { type: "sclerotia", uses: 5 });
  const [address] = read.addresses;
  const port = Number(address!.split(":").at(-1));
  const recorded: Uint8Array[][] = [];
  const relay = createServer((near) => {
    const said: Uint8Array[] = [];
    recorded.push(said);
    const far = connect(port, "127.0.0.1");
    near.on("data", (bytes: Uint8Array) => said.push(Uint8Array.from(bytes)));
    near.pipe(far).pipe(near);
    for (const socket of [near, far]) {
      socket.on("error", () => {}).on("close", () => (near.destroy(), far.destroy()));
    }
  });
  await using man = await listening(relay);
  await new Machine("b").join(redirected(read, man.port));
  assert.equal(recorded.length, 2);
  const secret = read.secret.toHex();
  for (const said of recorded) assert(!said.map((it) => it.toHex()).join("").includes(secret));
});

// TLS rejects replayed ciphertext by itself, so this replays the request inside a new connection.
clusterTest("a join request that is played again is refused", async () => {
  await using cluster = await testAuthority(["a"]);
  await using a = await startIssuer(cluster, "a");
  const { read } = await invite(a, { type: "sclerotia", uses: 5 });
  const host = createHost();
  const { signal } = new AbortController();
  const target = { host, address: read.addresses[0]!, signal, timeoutMs: patienceMs };
  const { authorities } = await cluster.credentials("a");
  const dial = () => dialToJoin({ ...target, authorities });

  using first = new JoinConversation(await dial(), target);
  const send = first.send.bind(first);
  const recorded: Uint8Array[] = [];
  first.send = (frame) => {
    recorded.push(frame.slice());
    return send(frame);
  };
  await first.request({
    roots: parsePem(authorities, "the authorities"),
    privateKey: new Machine("b").privateKey,
    fields: { token: read.id, secret: read.secret, type: read.type, id: "b", exact: true },
  });

  using second = new JoinConversation(await dial(), target);
  await second.receive();
  await second.send(recorded[0]!);
  const answer = readAnswer(await second.receive());
  assert("refused" in answer, "the replayed request was granted");
  assert.match(answer.message, /not signed with the key/);
});

clusterTest(
  "a token is told nothing about by a node of another cluster at its address",
  async () => {
    await using cluster = await testAuthority(["a"]);
    await using other = await testAuthority(["a"]);
    await using a = await startIssuer(cluster, "a");
    await using stranger = await startIssuer(other, "a");
    const { read } = await invite(a);
    const { read: theirs } = await invite(stranger);
    const elsewhere = { ...read, addresses: theirs.addresses };
    await assert.rejects(new Machine("b").join(elsewhere), {
      code: "identity_invalid",
      message: /does not belong to the token's cluster; the token was not sent/,
    });
  },
);

clusterTest(
  "wrong secrets are refused alike, and soon nothing from there is looked at",
  async () => {
    await using cluster = await testAuthority(["a"]);
    const log: string[] = [];
    await using a = await startIssuer(cluster, "a", { log });
    const { read } = await invite(a);
    const guess = { ...read, secret: new Uint8Array(16) };
    const unknown = { ...guess, id: new Uint8Array(4) };
    for (let at = 0; at < maxGuesses; at++) {
      await assert.rejects(new Machine("b").join(at % 2 === 0 ? guess : unknown), {
        code: "permission_denied",
        message: "this node does not recognize the token",
      });
    }
    await assert.rejects(new Machine("b").join(read), (error: Error & { remedy?: string }) => {
      assert.match(error.message, /too many invalid tokens from 127.0.0.1/);
      return /Try again in \d+ seconds/.test(error.remedy!);
    });
    assert(log.some((it) => it.startsWith("Join request rejected") && it.includes("127.0.0.1")));
  },
);

clusterTest("a token that was revoked, or has expired, lets nobody in", async () => {
  await using cluster = await testAuthority(["a"]);
  const host = createHost();
  const wallTime = host.wallTime.bind(host);
  let ahead = 0;
  host.wallTime = () => wallTime() + ahead;
  await using a = await startIssuer(cluster, "a", { host });
  const first = await invite(a, { type: "sclerotia", uses: 2 });
  const machine = new Machine("b");
  await machine.join(first.read);
  assert.equal(a.get(invitations).revoke(first.id).revoked, true);
  for (const it of [machine, new Machine("c")]) {
    await assert.rejects(it.join(first.read), { message: "the token was revoked" });
  }
  const second = await invite(a, { lifeMs: 60_000 });
  ahead = 61_000;
  await assert.rejects(machine.join(second.read), {
    message: /has expired, according to the clock of/,
  });
});

clusterTest("a token lets one machine in, however many show it at once and to whom", async () => {
  await using cluster = await testAuthority(["a", "b"]);
  const log: string[] = [];
  await using a = await startIssuer(cluster, "a", { log });
  await using b = await startIssuer(cluster, "b");
  const { read, id } = await invite(a);
  const { read: other } = await invite(b);
  const atB = { ...read, addresses: other.addresses };
  const machines = Array.from({ length: 6 }, (_, at) => new Machine(`m${at}`));
  const outcomes = await Promise.allSettled(
    machines.map((it, at) => it.join(at % 2 === 0 ? read : atB)),
  );
  const joined = outcomes.flatMap((it) => it.status === "fulfilled" ? [it.value.id] : []);
  assert.equal(joined.length, 1);
  const [place] = a.get(invitations).list().filter((it) => it.id === id);
  assert.deepEqual(place!.joined.map((it) => it.id), joined);
  const reasons = outcomes.flatMap((it) => it.status === "rejected" ? [it.reason.message] : []);
  assert.deepEqual([...new Set(reasons)].sort(), [
    "the token has already been used by another machine",
    "this node does not recognize the token",
  ]);
  assert(log.some((it) => it.includes("already been used")));
});

clusterTest("a node that was removed is not let in again by its token", async () => {
  await using cluster = await testAuthority(["a"]);
  await using a = await startIssuer(cluster, "a");
  const { read } = await invite(a, { type: "sclerotia", uses: 2 });
  const machine = new Machine("b");
  await machine.join(read);
  await a.get(nodeRemoval).remove("b", { unknown: true });
  await assert.rejects(machine.join(read), {
    code: "permission_denied",
    message: 'the node "b" was removed from the cluster',
  });
  await assert.rejects(new Machine("c").join(read), /token is void.*"b"/);
  assert.equal(a.get(invitations).list()[0].revoked, true);

  const again = await invite(a, { type: "sclerotia", uses: 2 });
  for (const id of ["b", "c"]) await new Machine(id).join(again.read);
});

clusterTest("nobody becomes more, or another, than the token grants", async () => {
  await using cluster = await testAuthority(["a"]);
  await using a = await startIssuer(cluster, "a");
  const { read } = await invite(a, { type: "hyphae", trusted: true, node: "phone" });
  await assert.rejects(new Machine("phone").join({ ...read, type: "sclerotia" }), {
    message: /for a node of type hyphae, not sclerotia/,
  });
  await assert.rejects(new Machine("a").join(read, true), { message: /for the node "phone"/ });
  const { id } = await new Machine("other").join(read);
  assert.equal(id, "phone");
});

clusterTest("a machine does not take the place of a node that there is", async () => {
  await using cluster = await testAuthority(["a", "b"]); // b has never run, and has its keys.
  await using a = await startIssuer(cluster, "a");
  const { read } = await invite(a, { type: "sclerotia", uses: 9 });
  for (const id of ["a", "b"]) {
    await assert.rejects(new Machine(id).join(read, true), {
      code: "already_exists",
      message: `node "${id}" already exists`,
    });
    assert.match((await new Machine(id).join(read)).id, new RegExp(`^${id}-[0-9a-f]{8}$`));
  }
  await new Machine("c").join(read, true);
  await assert.rejects(new Machine("c").join(read, true), { code: "already_exists" });
  await assert.rejects(invite(a, { node: "a" }), { code: "already_exists" });
});

clusterTest(
  "hundreds that begin to join and say nothing hold up neither joiners nor links",
  async () => {
    await using cluster = await testAuthority(["a", "b"]);
    await using a = await startIssuer(cluster, "a");
    const { read } = await invite(a);
    const [address] = read.addresses;
    const port = Number(address!.split(":").at(-1));
    const silent: Socket[] = [];
    try {
      const ends = [];
      for (let at = 0; at < 4 * maxJoiners; at++) {
        const socket = connectTls({
          ...{ port, host: "127.0.0.1", ALPNProtocols: [joinProtocol], rejectUnauthorized: false },
        });
        silent.push(socket);
        socket.on("error", () => {}).resume();
        ends.push(new Promise<void>((resolve) => socket.on("close", () => resolve())));
        if (at % maxJoiners === 0) {
          await new Promise<void>((resolve) => socket.once("secureConnect", () => resolve()));
        }
      }
      await new Machine("c").join(read);
      await using b = await startIssuer(cluster, "b");
      await b.cluster.join([address!]);
      let left = 0;
      const enough = Promise.withResolvers<void>();
      for (const end of ends) end.then(() => ++left >= 2 * maxJoiners && enough.resolve());
      await enough.promise; // Of too many, most have had to leave.
    } finally {
      for (const socket of silent) socket.destroy();
    }
  },
);
