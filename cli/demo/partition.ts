/**
 * `mycnet demo --partition`: five full nodes compete for a lock, run a cron job every second and
 * increment a counter. The leader and the lock's holder are then partitioned from the other three.
 *
 * The demo passes if:
 * - all three activities continue in the majority and none in the minority;
 * - the lock never has two holders, and no scheduled run happens twice;
 * - after healing, all five follow one leader and no acknowledged increment is missing.
 */
import { z } from "zod";
import { codeOf, coordination, type CoordinationStatus, untilAborted } from "../../core/mod.ts";
import { DemoCluster, type Drill } from "./cluster.ts";

/**
 * The state that a node reports. Times are wall-clock ms, comparable because all run on one
 * machine.
 */
interface State {
  group?: CoordinationStatus | undefined;
  /** The counter's value after each of the node's acknowledged increments. */
  readonly counted: number[];
  /** The error code of its last increment, if that failed. */
  refusal?: string | undefined;
  /** The scheduled times of its runs of the job. */
  readonly runs: number[];
  /** The periods in which it held the lock. `until` is the last time that it saw the lock held. */
  readonly holds: { readonly epoch: number; readonly from: number; until: number }[];
  isHolding: boolean;
}

type Cluster = DemoCluster<State>;

const ids = ["oak", "elm", "ash", "fern", "moss"];

const drill: Drill<State> = {
  title: "five full nodes, and a partition that isolates the leader",

  async lead(setting, say) {
    const plugins = { partition: { insecure: true } };
    const cast = ids.map((id) => ({ id, type: "sclerotia" as const, plugins }));
    await using cluster = await DemoCluster.create<State>(setting, cast);
    const of = (id: string) => cluster.state(id)!;
    const holderOf = (side: string[]) => side.find((id) => of(id).isHolding);
    const done = (side: string[], what: "counted" | "runs") =>
      side.flatMap((id) => of(id)[what]).length;
    const doneFromNow = (side: string[]) => {
      const [counted, runs] = [done(side, "counted"), done(side, "runs")];
      return () => ({ counted: done(side, "counted") - counted, runs: done(side, "runs") - runs });
    };

    say(
      "starting five processes: each competes for a lock, runs a cron job and increments a " +
        "counter",
    );
    await cluster.start(ids, "partition");
    await cluster.until(
      "all five vote and work",
      () => !!leaderOf(cluster, ids) && !!holderOf(ids) && done(ids, "runs") > 0,
    );
    const [leader, holder] = [leaderOf(cluster, ids)!, holderOf(ids)!];
    say(`${leader} leads, ${holder} holds the lock with epoch ${of(holder).holds.at(-1)!.epoch}`);

    const few = [...new Set([leader, holder, ...ids])].slice(0, 2);
    const most = ids.filter((id) => !few.includes(id));
    await cluster.partition(ids, { apart: few });
    say(`CUT       ${few.join(", ")}  |  ${most.join(", ")}`);
    await cluster.until("the majority has a leader", () => !!leaderOf(cluster, most));
    say(`majority  ${leaderOf(cluster, most)} is the new leader`);
    const byMost = doneFromNow(most);
    await cluster.until("the minority is refused", () => few.every((id) => of(id).refusal));
    say(`minority  increments fail with ${of(leader).refusal}`);
    const byFew = doneFromNow(few);
    await cluster.until("the holder has released the lock", () => !holderOf(few));
    say(`minority  ${holder} releases the lock: its lease may have expired`);
    await cluster.until("the majority has the lock", () => !!holderOf(most));
    const successor = holderOf(most)!;
    say(`majority  ${successor} holds the lock with epoch ${of(successor).holds.at(-1)!.epoch}`);
    await cluster.until("the majority works", () => byMost().counted > 0 && byMost().runs > 1);
    say(`majority  meanwhile ${byMost().counted} increments, ${byMost().runs} runs of the job`);
    say(`minority  meanwhile ${byFew().counted} increments, ${byFew().runs} runs of the job`);
    if (byFew().counted + byFew().runs > 0) {
      throw new Error("the minority made progress without a quorum");
    }

    await cluster.partition(ids, { apart: [] });
    say("HEALED");
    await cluster.until(
      "all five agree again",
      () => !!leaderOf(cluster, ids) && few.every((id) => of(id).refusal === undefined),
    );
    say(`all five follow ${leaderOf(cluster, ids)}, and increment the counter again`);
    return judge(ids.map(of));
  },

  async work(node, host, tell, signal) {
    const state: State = { counted: [], runs: [], holds: [], isHolding: false };
    const numbers = node.store("numbers", z.int());
    // Failures are expected during the partition, so every step is retried.
    const repeat = async (step: () => Promise<void>) => {
      while (!signal.aborted) {
        await step().catch(() => {});
        await host.sleep(100);
      }
    };
    const hold = async () => {
      await using lock = await node.lock("demo", { wait: "1m", signal });
      const time = { epoch: lock.epoch, from: host.wallTime(), until: 0 };
      state.holds.push(time);
      state.isHolding = true;
      using _looking = host.every(10, () => {
        const now = host.wallTime();
        if (lock.held) time.until = now;
      });
      await untilAborted(AbortSignal.any([signal, lock.signal]));
      state.isHolding = false;
    };
    const count = async () => {
      try {
        const options = { timeout: "3s", signal } as const;
        state.counted.push(await numbers.update("count", (it) => (it ?? 0) + 1, options));
        state.refusal = undefined;
      } catch (error) {
        state.refusal = codeOf(error);
      }
    };
    const look = async () => {
      state.group = await node.get(coordination).status({ timeout: "1s", signal });
    };
    using _telling = host.every(100, () => tell(state));
    await using _job = node.cron("tick", "* * * * * *", {}, ({ at }) => {
      state.runs.push(at.getTime());
    });
    await Promise.all([hold, count, look].map(repeat));
  },
};
export default drill;

/** Returns the node of `side` that all of `side` follow as the leader of five voters. */
function leaderOf(cluster: Cluster, side: readonly string[]): string | undefined {
  const groups = side.map((id) => cluster.state(id)?.group);
  return side.find((id) =>
    groups.every((it) => it?.leader === id && it.voters.length === ids.length)
  );
}

/** Summarizes a run. @throws if a guarantee was violated. */
export function judge(states: readonly Pick<State, "counted" | "runs" | "holds">[]): string {
  const counted = states.flatMap((it) => it.counted);
  const runs = states.flatMap((it) => it.runs);
  const holds = states.flatMap((it) => it.holds).sort((a, b) => a.epoch - b.epoch);
  // After a lost increment, the next one returns the same value.
  if (new Set(counted).size < counted.length) throw new Error("an increment was lost");
  if (new Set(runs).size < runs.length) throw new Error("a job ran twice");
  if (holds.some((it, i) => i > 0 && it.from < holds[i - 1].until)) {
    throw new Error("two nodes held the lock at once");
  }
  return `Consistent: none of ${counted.length} increments was lost, none of ${runs.length} job ` +
    "runs was repeated, and the lock never had two holders.";
}
