import assert from "node:assert/strict";
import { cgroupLimits, machineName } from "./resources.ts";

/** Returns the CPUs and memory for the contents of /proc/self/cgroup and /sys/fs/cgroup. */
function limits(cgroup: string | undefined, files: Record<string, string>): number[] {
  return Object.values(
    cgroupLimits((path) =>
      path === "/proc/self/cgroup" ? cgroup : files[path.replace("/sys/fs/cgroup/", "")]
    ),
  );
}

Deno.test("cgroup v2: the lowest limit of the cgroup and its ancestors applies", () => {
  const files = {
    "pod/cpu.max": "150000 100000\n",
    "pod/memory.max": "8192\n",
    "pod/a:b/cpu.max": "max 100000\n",
    "pod/a:b/memory.max": "4096\n",
  };
  assert.deepEqual(limits("0::/pod/a:b\n", files), [1.5, 4096]);
});

Deno.test("cgroup v2: memory.high is a limit too", () => {
  const files = { "memory.max": "max\n", "memory.high": "4096\n" };
  assert.deepEqual(limits("0::/\n", files), [Infinity, 4096]);
});

Deno.test("cgroup v1: a container has the host's path, and its own files at the root", () => {
  const cgroup = "5:cpuset:/other\n4:memory:/docker/1\n3:cpu,cpuacct:/docker/1\n0::/\n";
  const files = {
    "cpu/cpu.cfs_quota_us": "10000\n",
    "cpu/cpu.cfs_period_us": "50000\n",
    "memory/memory.limit_in_bytes": "4096\n",
  };
  assert.deepEqual(limits(cgroup, files), [0.2, 4096]);
});

Deno.test("unlimited, unreadable, malformed and foreign cgroups set no limit", () => {
  const none = [Infinity, Infinity];
  const v1 = { "cpu/cpu.cfs_quota_us": "-1\n", "cpu/cpu.cfs_period_us": "100000\n" };
  assert.deepEqual(limits("1:cpu:/\n", v1), none);
  assert.deepEqual(limits("0::/\n", { "cpu.max": "max 100000\n", "memory.max": "max\n" }), none);
  assert.deepEqual(limits(undefined, {}), none);
  assert.deepEqual(limits("0::/\n", { "cpu.max": "5 0", "memory.max": "" }), none);
  assert.deepEqual(limits("0::/../other\n", { "memory.max": "4096\n" }), none);
});

Deno.test("a cgroup's path is relative to the root of its mount, wherever that is", () => {
  const files = {
    "/proc/self/mountinfo": [
      "1 0 0:1 /docker/1 /sys/fs/cgroup/memory ro master:1 - cgroup cgroup rw,memory",
      "2 0 0:2 /docker/1 /my\\040groups ro - cgroup cgroup rw,cpu,cpuacct",
      "3 0 0:3 /docker/12 /sys/fs/cgroup/other ro - cgroup2 none rw",
    ].join("\n"),
    "memory/app/memory.limit_in_bytes": "4096\n",
    "memory/docker/memory.limit_in_bytes": "1024\n", // Docker in Docker: not an ancestor.
    "/my groups/cpu.cfs_quota_us": "50000\n",
    "/my groups/cpu.cfs_period_us": "100000\n",
    "other/memory.max": "512\n",
  };
  const cgroup = "4:memory:/docker/1/app\n3:cpu,cpuacct:/docker/1/app\n0::/docker/123\n";
  assert.deepEqual(limits(cgroup, files), [0.5, 4096]);
  assert.deepEqual(limits("0::/docker/12\n", files), [Infinity, 512]);
});

Deno.test("the machine is detected, and long names from the environment stay distinct", () => {
  assert.ok(machineName());
  try {
    const names = ["a", "b"].map((last) => {
      Deno.env.set("MYCNET_MACHINE", "n".repeat(200) + last);
      return machineName()!;
    });
    assert.notEqual(names[0], names[1]);
    assert.equal(names[0].length, 63);
  } finally {
    Deno.env.delete("MYCNET_MACHINE");
  }
});
