// Measured resources: where they are shown, and what Deno's permissions let a node measure.
import assert from "node:assert/strict";
import { cli, FakeIo } from "../../../cli/fakes.ts";
import type { NodeCapacity } from "../../../mod.ts";
import { browserTest } from "../../harness/chromium.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { namespacesMissing } from "../../harness/namespaces.ts";
import { Child, rootPath, taskPermissions, tempFolder } from "../../harness/processes.ts";
import { go, inspect, shows, visit } from "./browser.ts";
import { lab, token } from "./fixture.ts";

clusterTest("REST and status show measured resources apart from the capacity", async () => {
  await using it = await lab(2, {}, { node: { capacity: { cpus: 99 } } });
  const { resources, capacity } = (await it.ask("/api/v1/network/stats")).body;
  assert.ok(resources.cpus > 0 && resources.memoryBytes > 0 && resources.diskBytes > 0);
  assert.equal(capacity, undefined);
  const peer = (await it.ask("/api/v1/network/peers/node-2")).body;
  assert.deepEqual([peer.resources.cpus, peer.capacity], [resources.cpus, { cpus: 99 }]);
  const { out, err } = await cli(["status", "--admin", it.address, "--token", token], new FakeIo());
  assert.match(out, /^resources +[\d.]+ CPUs?, [\d.]+ .iB memory, [\d.]+ .iB disk$/m, err);
});

browserTest("a node's page shows its resources", async (browser) => {
  await using it = await lab(2, {}, { node: { capacity: { cpus: 99 } } });
  const { code } = (await it.ask("POST /api/v1/session/code")).body;
  const { page, complaints } = await visit(browser, `${it.address}/#code=${code}`);
  await shows(page, "node-2");
  await go(page, "node/node-2");
  await shows(page, "configured: 99");
  assert.match(await page.locator(".figures").innerText(), /CPUs\s+\d.*Memory\s+\d.*Disk\s+\d/s);
  await inspect(page, "resources");
  assert.deepEqual(complaints, []);
});

const program = `
import { measureResources } from "${new URL("../../../core/node/resources.ts", import.meta.url)}";
let direct = "readable";
try {
  if (Deno.permissions.querySync({ name: "read" }).state === "granted") Deno.statSync("/sys/fs/cgroup");
} catch (error) {
  direct = error.message;
}
console.log(JSON.stringify({ event: "measured", direct, resources: measureResources(Deno.args[0]) }));`;

/** Half a CPU and 1 GiB, as files in a private mount namespace. No real cgroup is changed. */
const containers = {
  v1: `printf '2:memory:/\\n1:cpu:/\\n' > self; mkdir cpu memory; echo 50000 > cpu/cpu.cfs_quota_us
    echo 100000 > cpu/cpu.cfs_period_us; echo 1073741824 > memory/memory.limit_in_bytes
    for it in cpu memory; do echo "2 1 0:1 / $PWD/$it rw - cgroup cgroup rw,$it"; done > mounts`,
  v2: `echo 0::/ > self; echo cpu memory > cgroup.controllers; echo 50000 100000 > cpu.max
    echo 1073741824 > memory.max; echo "2 1 0:1 / $PWD rw - cgroup2 cgroup2 rw" > mounts`,
};

/** Measures on a terminal, where a permission prompt would block. The state volume has 1 MiB. */
async function measure(
  files: string,
  flags: (volume: string) => string[],
): Promise<{ direct: string; resources: NodeCapacity }> {
  await using folder = await tempFolder();
  const volume = `${folder.path}/volume`;
  const deno = [Deno.execPath(), "run", "--quiet", "--config", `${rootPath}deno.json`];
  await Deno.writeTextFile(`${folder.path}/main.js`, program);
  await Deno.writeTextFile(
    `${folder.path}/run.sh`,
    `mkdir volume; mount -t tmpfs -o size=1m none volume; mount -t tmpfs none /sys/fs/cgroup
    (cd /sys/fs/cgroup; ${files})
    mount --bind /sys/fs/cgroup/self /proc/$$/cgroup; unset DENO_NO_PROMPT
    mount --bind /sys/fs/cgroup/mounts /proc/$$/mountinfo
    exec '${[...deno, ...flags(volume), "main.js", `${volume}/new`].join("' '")}'`,
  );
  const args = ["-qec", "unshare --mount sh -e run.sh", "/dev/null"];
  await using child = new Child("script", args, { cwd: folder.path });
  assert.ok((await child.ended()).success, child.stdout.join("\n"));
  return JSON.parse(child.stdout.join(""));
}

const missing = namespacesMissing();
if (missing !== undefined) console.error(`The cgroup tests cannot run here: ${missing}`);
const ignore = missing !== undefined && Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";

for (const [version, files] of Object.entries(containers)) {
  Deno.test(`cgroup ${version} limits apply as far as Deno permits`, { ignore }, async () => {
    const all = { cpus: 0.5, memoryBytes: 2 ** 30, diskBytes: 2 ** 20 };
    assert.deepEqual((await measure(files, () => ["--allow-all"])).resources, all);

    // Deno refuses the cgroup's files, and its own count is in whole CPUs.
    const usual = await measure(files, () => taskPermissions("node"));
    assert.match(usual.direct, /Requires all access/);
    assert.deepEqual(usual.resources, { ...all, cpus: 1 });

    const least = (it: string) => ["--allow-sys=systemMemoryInfo,statfs", `--allow-read=${it}`];
    assert.deepEqual((await measure(files, least)).resources, usual.resources);
    for (const flags of [[], ["--allow-sys=statfs"], ["--allow-read"]]) {
      assert.deepEqual((await measure(files, () => flags)).resources, { cpus: 1 });
    }
  });
}
