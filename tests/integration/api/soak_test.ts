/**
 * A small soak (bench/soak.ts is the long one): hundreds of rounds of everything
 * that nodes do to each other, with links cut, after which exactly the handles and
 * timers of the beginning are there, and about its memory.
 */
import assert from "node:assert/strict";
import { queryObjects } from "node:v8";
import { type Census, takeCensus } from "../../../bench/lib/resource_usage.ts";
import { Churn } from "../../../bench/lib/churn.ts";
import { growthOf, type Sample } from "../../../bench/lib/growth.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { waitFor } from "../../harness/wait.ts";

const mebibyte = 1024 * 1024;
/** Compiled code and bounded histories grow by about one. */
const memoryAllowed = 16 * mebibyte;

/** Bytes that a collection leaves. Resident memory says little: garbage alone adds 60 MiB and more. */
function heldBytes(): number {
  queryObjects(Churn, { format: "count" }); // It collects first, and takes no flag as `gc` does.
  return takeCensus().held;
}

/** A census that counts the timer of `waitFor`, as those of {@linkcode backTo} do. */
const baseline = (): Promise<Census> => waitFor("a census", takeCensus);

/** Waits until no more is open than `limit` has. Links take a moment to close. */
async function backTo(limit: Census): Promise<void> {
  const kinds = ["files", "resources", "timers"] as const;
  await waitFor(
    `at most ${kinds.map((it) => `${limit[it]} ${it}`).join(", ")}`,
    takeCensus,
    (now) => kinds.every((it) => now[it] <= limit[it]),
  );
}

clusterTest("churn and cut links leave no handle and no timer, and no more memory", async () => {
  const atFirst = await baseline();
  {
    await using churn = await Churn.start();
    const work = async (rounds: number) => {
      for (let i = 0; i < rounds; i++) {
        await churn.round();
        if (i % 100 === 99) await churn.cut();
      }
    };
    await work(200);
    const heldBefore = heldBytes();
    const before = await baseline();
    await work(600);
    await backTo(before);
    const grown = heldBytes() - heldBefore;
    assert.ok(grown <= memoryAllowed, `${grown} bytes more are held`);
    const { rounds, cuts, calls, services } = churn.done;
    assert.equal(rounds, 800);
    assert.ok(cuts >= 8, `${cuts} cuts`);
    assert.ok(calls >= rounds * 16 && services === rounds / 8);
  }
  await backTo({ ...atFirst, files: atFirst.files + 4 });
});

Deno.test("growth is seen against the first quarter, and noise within the tolerance is not", () => {
  const flat: Census = {
    resident: 100 * mebibyte,
    held: 20 * mebibyte,
    files: 30,
    resources: 4,
    timers: 10,
  };
  const series = (at: (i: number) => Partial<Census>): Sample[] =>
    Array.from({ length: 40 }, (_, i) => ({ atMs: i * 90_000, census: { ...flat, ...at(i) } }));
  const grows = (at: (i: number) => Partial<Census>) =>
    growthOf(series(at)).filter((it) => it.grows).map((it) => it.what);
  assert.deepEqual(grows(() => ({})), []);
  assert.deepEqual(
    grows((i) => ({ held: flat.held + (i % 5) * mebibyte, timers: 10 + i % 7 })),
    [],
  );
  assert.deepEqual(grows((i) => ({ timers: 10 + i })), ["timers"]);
  assert.deepEqual(grows((i) => ({ held: flat.held + i * mebibyte })), ["held"]);
  assert.deepEqual(grows((i) => ({ resident: flat.resident + i * 2 * mebibyte, files: 30 + i })), [
    "resident",
    "files",
  ]);
  const [resident] = growthOf(series((i) => ({ resident: i * mebibyte })));
  assert.equal(Math.round(resident!.perHour / mebibyte), 40);
  assert.throws(() => growthOf(series(() => ({})).slice(0, 3)), /3 samples: four at least/);
});
