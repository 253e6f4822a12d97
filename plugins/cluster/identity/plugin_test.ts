import assert from "node:assert/strict";
import { sign, X509Certificate } from "node:crypto";
import { join } from "node:path";
import { testAuthority } from "../../../tests/harness/test_ca.ts";
import { clusterTest } from "../../../tests/harness/leaks.ts";
import { testSettings } from "../../../tests/harness/settings.ts";
import { type StartedPlugin, startPlugin } from "../../../tests/harness/start_plugin.ts";
import { waitFor } from "../../../tests/harness/wait.ts";
import type { Credentials, Identity } from "../../../core/contracts/identity.ts";
import { runtimeVersion } from "../../../core/contracts/node.ts";
import type { HealthReport, HealthSource } from "../../../core/contracts/telemetry.ts";
import type { MycnetError } from "../../../core/kernel/errors.ts";
import type { Host } from "../../../core/kernel/host.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { clusterPaths, nodePaths } from "../../shared/storage/state_files.ts";
import { issueNode } from "./certificates.ts";
import { retryMs as generationRetryMs } from "./generation.ts";
import { generatePrivateKey, publicKeyOf } from "./keys.ts";
import identityPlugin from "./plugin.ts";
import { rereadPeriodMs } from "../../shared/certificates/watcher.ts";

const nodeA = { id: "node-a", type: "sclerotia" } as const;
const nodeB = { id: "node-b", type: "sclerotia" } as const;
const note = new TextEncoder().encode("what is signed");

/** A host whose beats are run by the test, and whose files nobody watches in between. */
function beatByHand(): { readonly host: Partial<Host>; beat(): void } {
  const beats = new Set<() => void>();
  return {
    host: {
      every: (periodMs, run) => {
        assert.equal(periodMs, rereadPeriodMs);
        beats.add(run);
        return { [Symbol.dispose]: () => void beats.delete(run) };
      },
      // What an event of the file system would set off.
      after: () => ({ [Symbol.dispose]: () => {} }),
    },
    beat: () => beats.forEach((run) => run()),
  };
}

const nextCredentials = ({ value }: StartedPlugin<Identity>): Promise<Credentials> =>
  new Promise((resolve) => {
    const subscription = value.onCredentials((credentials) => {
      subscription[Symbol.dispose]();
      resolve(credentials);
    });
  });

/** The problem in the warning of that number, awaited. */
async function warning(started: StartedPlugin<Identity>, count: number): Promise<string> {
  const found = () => started.lines.filter((it) => it.level === "warn" && "problem" in it.fields);
  await waitFor(`warning ${count}`, found, (it) => it.length >= count);
  return String(found()[count - 1]!.fields.problem);
}

function healthOf(started: StartedPlugin<Identity>): HealthReport {
  const [source] = started.contributions.get("health.sources") as readonly HealthSource[];
  return source!();
}

clusterTest("identity describes the node and carries its credentials", async () => {
  await using authority = await testAuthority(["node-a"]);
  const before = Date.now();
  await using a = await authority.identity(nodeA);
  const { generation, ...self } = a.value.self;
  assert.deepEqual(self, { ...nodeA, cluster: "test", version: runtimeVersion });
  assert.ok(generation >= before && generation <= Date.now());
  assert.deepEqual(a.value.credentials, await authority.credentials("node-a"));
});

clusterTest("what one node signs another verifies, and nothing else", async () => {
  await using authority = await testAuthority(["node-a", "node-b"]);
  await using a = await authority.identity(nodeA);
  await using b = await authority.identity(nodeB);
  const proof = a.value.sign(note);
  assert.equal(proof.signature.length, 64);
  assert.deepEqual(b.value.verify(note, proof), {
    ok: true,
    principal: { cluster: "test", ...nodeA },
    tags: {},
    expiresAt: Date.parse(new X509Certificate(proof.chain[0]).validTo),
  });
  const refused = (bytes: Uint8Array, changed: Partial<typeof proof>) => {
    const verdict = b.value.verify(bytes, { ...proof, ...changed });
    assert.equal(verdict.ok, false);
    return verdict.ok ? "" : verdict.reason;
  };
  const other = b.value.sign(note);
  assert.match(refused(note.subarray(1), {}), /does not match spiffe:\/\/test\/sclerotia\/node-a/);
  assert.match(refused(note, { signature: other.signature }), /does not match/);
  assert.match(refused(note, { signature: proof.signature.subarray(1) }), /does not match/);
  assert.match(refused(note, { chain: other.chain }), /does not match .*node-b/);
  assert.match(refused(note, { chain: [] }), /no certificate/);
  assert.match(refused(note, { chain: [new Uint8Array(9)] }), /cannot be parsed/);
});

clusterTest("a proof of a foreign authority is refused", async () => {
  await using ours = await testAuthority(["node-a"]);
  await using theirs = await testAuthority(["node-a"]);
  await using a = await ours.identity(nodeA);
  await using foreign = await theirs.identity(nodeA);
  const verdict = a.value.verify(note, foreign.value.sign(note));
  assert.match(verdict.ok ? "" : verdict.reason, /unknown CA/);
});

clusterTest("a proof of another cluster is refused, even under the same authority", async () => {
  await using authority = await testAuthority(["node-a"]);
  await using a = await authority.identity(nodeA);
  const read = (name: string) => Deno.readTextFile(join(authority.stateDir, name));
  const privateKey = generatePrivateKey();
  const certificate = await issueNode({
    principal: { ...nodeA, cluster: "other" },
    publicKey: publicKeyOf(privateKey),
    authority: { certificate: await read("ca.pem"), privateKey: await read("ca.key") },
    validityMs: 86_400_000,
    names: [],
    host: createHost(),
  });
  const chain = [new X509Certificate(certificate).raw];
  const verdict = a.value.verify(note, { signature: sign(null, note, privateKey), chain });
  assert.match(verdict.ok ? "" : verdict.reason, /a node of cluster "other"/);
});

clusterTest("an expired signer is refused at the verifier's wall-clock time", async () => {
  await using authority = await testAuthority(["node-a", "node-b"]);
  await using a = await authority.identity(nodeA);
  let ahead = 0;
  await using b = await authority.identity(nodeB, { wallTime: () => Date.now() + ahead });
  const proof = a.value.sign(note);
  assert.equal(b.value.verify(note, proof).ok, true);
  ahead = 400 * 86_400_000;
  const verdict = b.value.verify(note, proof);
  assert.match(verdict.ok ? "" : verdict.reason, /expired/);
});

clusterTest(
  "by fiat everything is believed, and a secure node believes nothing of it",
  async () => {
    await using authority = await testAuthority(["node-a"]);
    await using secure = await authority.identity(nodeA);
    await using fiat = await startPlugin(identityPlugin, {
      config: { insecure: true },
      needs: { settings: testSettings() },
    });
    assert.equal(fiat.value.credentials, undefined);
    const proof = fiat.value.sign(note);
    assert.deepEqual(proof, { signature: new Uint8Array(0), chain: [] });
    assert.deepEqual(fiat.value.verify(note, proof), { ok: true, principal: undefined });
    const verdict = secure.value.verify(note, proof);
    assert.match(verdict.ok ? "" : verdict.reason, /not signed/);
  },
);

clusterTest("without files it does not start, and says what to do", async () => {
  await using authority = await testAuthority(["node-a"]);
  const { authorityKey, cluster } = clusterPaths(authority.stateDir);
  const refused = (remedy: RegExp) =>
    assert.rejects(authority.identity(nodeB), (error: MycnetError) => {
      assert.equal(error.code, "identity_missing");
      assert.match(error.message, /nodes\/node-b\/cert\.pem does not exist$/);
      assert.match(error.remedy, remedy);
      return true;
    });
  await refused(/^Issue credentials with `mycnet init --id node-b`, or select one .* with --id/);
  await Deno.remove(authorityKey);
  await refused(/^Issue credentials with `mycnet init --id node-b` where the cluster was created/);
  await Deno.remove(cluster);
  await refused(
    /^To join a cluster, .*`mycnet join` here\. To create a cluster, run `mycnet init --id node-b`/,
  );
  await refused(/has run from another folder, set node\.stateDir/);
});

clusterTest("a certificate of another node, type or cluster does not start", async () => {
  await using authority = await testAuthority(["node-a"]);
  await assert.rejects(authority.identity({ id: "node-a", type: "hyphae" }), {
    code: "identity_invalid",
    message:
      /is for spiffe:\/\/test\/sclerotia\/node-a, but the node is configured as spiffe:\/\/test\/hyphae/,
  });
});

clusterTest("a key of another certificate, or none, does not start", async () => {
  await using authority = await testAuthority(["node-a", "node-b"]);
  const { privateKey } = nodePaths(authority.stateDir, "node-a");
  await Deno.copyFile(nodePaths(authority.stateDir, "node-b").privateKey, privateKey);
  await assert.rejects(authority.identity(nodeA), {
    code: "identity_invalid",
    message: /key\.pem: the key does not match the certificate/,
  });
  await Deno.writeTextFile(privateKey, "rubbish");
  await assert.rejects(authority.identity(nodeA), {
    code: "identity_invalid",
    message: /key\.pem: no private key/,
  });
});

clusterTest("a file that is larger than any certificate is not read", async () => {
  await using authority = await testAuthority(["node-a"]);
  const { certificate } = nodePaths(authority.stateDir, "node-a");
  await Deno.truncate(certificate, 1024 * 1024 + 1);
  await assert.rejects(authority.identity(nodeA), {
    code: "identity_invalid",
    message: `${certificate}: larger than 1048576 bytes`,
  });
});

clusterTest(
  "an expired certificate starts with a new one by the node's own authority, or not at all",
  async () => {
    await using authority = await testAuthority(["node-a"]);
    const late = (days: number) => ({ wallTime: () => Date.now() + days * 86_400_000 });
    const expired = { code: "identity_invalid", message: /expired/ };
    const { intermediate, certificate } = nodePaths(authority.stateDir, "node-a");
    const kept = await Deno.readTextFile(intermediate);
    await Deno.remove(intermediate);
    await assert.rejects(authority.identity(nodeA, late(400)), expired);
    await Deno.writeTextFile(intermediate, kept);
    {
      await using a = await authority.identity(nodeA, late(400));
      assert.equal(a.value.credentials!.certificate, await Deno.readTextFile(certificate));
    }
    await assert.rejects(authority.identity(nodeA, late(1200)), expired);
  },
);

clusterTest("the generation grows at every start, though the clock is set back", async () => {
  await using authority = await testAuthority(["node-a"]);
  const now = Date.now();
  const start = async (time: number): Promise<number> => {
    await using a = await authority.identity(nodeA, { wallTime: () => time });
    return a.value.self.generation;
  };
  assert.equal(await start(now), now);
  assert.equal(await start(now), now + 1);
  assert.equal(await start(now - 60_000), now + 2);
  assert.equal(await start(now + 60_000), now + 60_000);
});

clusterTest(
  "by fiat the generation is kept where the node has a folder, and no folder is made",
  async () => {
    await using authority = await testAuthority(["node-a"]);
    const now = Date.now();
    const start = async (id: string, time: number, config = {}): Promise<number> => {
      const node = { id, type: "sclerotia", insecure: true, ...config } as const;
      await using a = await authority.identity(node, { wallTime: () => time });
      return a.value.self.generation;
    };
    assert.equal(await start("node-a", now), now);
    assert.equal(await start("node-a", now - 60_000), now + 1);
    assert.equal(await start("node-a", now - 60_000, { folder: false }), now - 60_000);
    assert.equal(await start("stranger", now), now);
    assert.equal(await start("stranger", now - 60_000), now - 60_000);
    const { dir } = nodePaths(authority.stateDir, "stranger");
    await assert.rejects(Deno.stat(dir), Deno.errors.NotFound);
  },
);

clusterTest("a folder holds one running node, by certificate or by fiat", async () => {
  await using authority = await testAuthority(["node-a", "node-b"]);
  const { lock } = nodePaths(authority.stateDir, "node-a");
  const refused = {
    code: "node_running",
    message: `node "node-a" is already running: process ${Deno.pid} holds the lock ${lock}`,
    remedy: /Stop the named process, or run this one as a different node/,
  };
  {
    await using _a = await authority.identity(nodeA);
    await using _b = await authority.identity(nodeB);
    await assert.rejects(authority.identity(nodeA), refused);
    await assert.rejects(authority.identity({ ...nodeA, insecure: true }), refused);
  }
  await using _again = await authority.identity({ ...nodeA, insecure: true });
});

clusterTest("a lock that cannot be written holds all the same", async () => {
  await using authority = await testAuthority(["node-a"]);
  await Deno.mkdir(nodePaths(authority.stateDir, "node-a").lock);
  await using _a = await authority.identity(nodeA);
  await assert.rejects(authority.identity(nodeA), { code: "node_running" });
});

clusterTest(
  "a generation that cannot be kept makes the node degraded, and is kept when it can be",
  async () => {
    await using authority = await testAuthority(["node-a"]);
    const { generation: path } = nodePaths(authority.stateDir, "node-a");
    await Deno.mkdir(join(path, "in the way"), { recursive: true });
    let again = () => {};
    const every: Host["every"] = (periodMs, run) => {
      if (periodMs === generationRetryMs) again = run;
      return { [Symbol.dispose]: () => {} };
    };
    await using a = await authority.identity(nodeA, { every });
    const health = () => (a.contributions.get("health.sources") as HealthSource[])[1]();
    assert.match(health().reason!, /cannot write to .*node-a/);
    await Deno.remove(path, { recursive: true });
    again();
    await waitFor("a healthy node", health, (it) => it.status === "healthy");
    assert.equal(Number(await Deno.readTextFile(path)), a.value.self.generation);
  },
);

clusterTest("a damaged generation is begun anew, and said", async () => {
  await using authority = await testAuthority(["node-a"]);
  const { generation } = nodePaths(authority.stateDir, "node-a");
  for (const damage of ["rubbish", "-5", "1e300", String(Number.MAX_SAFE_INTEGER)]) {
    await Deno.writeTextFile(generation, damage);
    await using a = await authority.identity(nodeA);
    assert.ok(Math.abs(a.value.self.generation - Date.now()) < 60_000);
    assert.ok(a.lines.some((it) => it.level === "warn" && /corrupted/.test(it.message)), damage);
  }
});

clusterTest("new certificates are taken up soon after they were written", async () => {
  await using authority = await testAuthority(["node-a"]);
  await using a = await authority.identity(nodeA);
  const next = nextCredentials(a);
  await authority.issue([nodeA], { renew: true });
  assert.deepEqual(await next, await authority.credentials("node-a"));
  assert.deepEqual(a.value.credentials, await next);
});

clusterTest("new files that do not fit are ignored, once said, until they do", async () => {
  await using authority = await testAuthority(["node-a", "node-b"]);
  await using foreign = await testAuthority(["node-a"]);
  const { host, beat } = beatByHand();
  // A check reads the clock once it has read all files.
  let filesRead = () => {};
  const wallTime = () => {
    filesRead();
    return Date.now();
  };
  await using a = await authority.identity(nodeA, { ...host, wallTime });
  const before = a.value.credentials;
  const mine = nodePaths(authority.stateDir, "node-a");
  const other = nodePaths(authority.stateDir, "node-b");
  const theirs = nodePaths(foreign.stateDir, "node-a");
  const good = await authority.credentials("node-a");
  a.value.onCredentials(({ certificate }) => assert.notEqual(certificate, "rubbish"));

  const steps: [() => Promise<void>, RegExp][] = [
    [() => Deno.writeTextFile(mine.certificate, "rubbish"), /cert\.pem: no certificate/],
    [() => Deno.remove(mine.certificate), /does not exist/],
    [() => Deno.copyFile(other.certificate, mine.certificate), /does not match the certificate/],
    [
      () => Deno.copyFile(other.privateKey, mine.privateKey),
      /is for spiffe:\/\/test\/sclerotia\/node-b/,
    ],
    [
      async () => {
        await Deno.copyFile(theirs.certificate, mine.certificate);
        await Deno.copyFile(theirs.privateKey, mine.privateKey);
      },
      /unknown CA/,
    ],
  ];
  for (const [at, [step, problem]] of steps.entries()) {
    await step();
    beat();
    assert.match(await warning(a, at + 1), problem);
    assert.equal(a.value.credentials, before);
    assert.equal(healthOf(a).status, "degraded");
    assert.match(healthOf(a).reason!, problem);
  }
  // The same problem again. A check that still ran would see the writes below, and miss a beat.
  await new Promise<void>((resolve) => {
    filesRead = resolve;
    beat();
  });
  await Deno.writeTextFile(mine.privateKey, good.privateKey);
  await Deno.writeTextFile(mine.certificate, good.certificate);
  await authority.issue([nodeA], { renew: true });
  const next = nextCredentials(a);
  beat();
  await next;
  const warnings = a.lines.filter((it) => it.level === "warn");
  assert.equal(warnings.length, steps.length, "each problem is said once");
});

clusterTest("a symlink swap is followed at the next beat", async () => {
  await using authority = await testAuthority(["node-a"]);
  const { stateDir } = authority;
  const folder = (name: string) => join(stateDir, name);
  const copy = async (name: string) => {
    await Deno.mkdir(folder(name));
    const files = nodePaths(stateDir, "node-a");
    await Deno.copyFile(files.certificate, folder(`${name}/cert.pem`));
    await Deno.copyFile(files.privateKey, folder(`${name}/key.pem`));
    await Deno.copyFile(folder("ca.pem"), folder(`${name}/ca.pem`));
  };
  await copy("v1");
  await authority.issue([nodeA], { renew: true });
  await copy("v2");
  await Deno.symlink("v1", folder("current"), { type: "dir" });
  const { host, beat } = beatByHand();
  await using a = await startPlugin(identityPlugin, {
    config: {
      certPath: "current/cert.pem",
      keyPath: "current/key.pem",
      caCertPath: "current/ca.pem",
    },
    needs: { settings: testSettings({ ...nodeA, stateDir, baseDir: stateDir }) },
    host,
  });
  const v2 = await Deno.readTextFile(folder("v2/cert.pem"));
  assert.notEqual(a.value.credentials!.certificate, v2);
  await Deno.symlink("v2", folder("next"), { type: "dir" });
  await Deno.rename(folder("next"), folder("current"));
  const next = nextCredentials(a);
  beat();
  assert.equal((await next).certificate, v2);
});

clusterTest("its health follows the certificate to its end", async () => {
  await using authority = await testAuthority(["node-a"]);
  let ahead = 0;
  await using a = await authority.identity(nodeA, { wallTime: () => Date.now() + ahead });
  assert.deepEqual(healthOf(a), { status: "healthy" });
  ahead = 340 * 86_400_000;
  assert.equal(healthOf(a).status, "degraded");
  assert.match(healthOf(a).reason!, /expires at .*; renew it/);
  ahead = 366 * 86_400_000;
  assert.equal(healthOf(a).status, "unhealthy");
  assert.match(healthOf(a).reason!, /expired at/);
});

clusterTest("a new certificate with a short life is healthy", async () => {
  await using authority = await testAuthority([]);
  await authority.issue([{ id: "node-a", type: "sclerotia" }], { nodeDays: 5 / 1440 });
  let ahead = 0;
  await using a = await authority.identity(nodeA, { wallTime: () => Date.now() + ahead });
  assert.deepEqual(healthOf(a), { status: "healthy" });
  ahead = 280_000;
  assert.match(healthOf(a).reason!, /expires at|expired at/);
});
