/** The lives that run without arguments, and so in CI. A new event or workload joins by itself. */
import { isSample } from "../../harness/seeds.ts";
import { allWorkloads, eventsOf } from "./names.ts";

/** A life as on the command line. By default it has all workloads, no traits and fast copies. */
export type Arguments = Partial<Record<"events" | "workloads" | "traits" | "copy-seconds", string>>;

const operations = ["deploy", "leave", "reload", "canary"];
/** The workloads of the events that take too long with all of them. */
const fewerWorkloads = {
  slowHost: "indexes,jobs,primaryStore,transactions",
  busyHost: "tables",
  schemaChange: "register",
};

const turns = 5;

/** Takes turns with the workloads, because a long life with all of them is slow. */
function someWorkloads(turn: number): string {
  return allWorkloads.filter((_, at) => at % turns === turn % turns).join();
}

/** Each event has a life with all workloads, and in CI with some. */
function livesOf(kind: "outage" | "planned"): Arguments[] {
  return eventsOf(kind).map((event, turn) => ({
    events: event,
    workloads: fewerWorkloads[event] ?? (isSample() ? someWorkloads(turn) : "all"),
  }));
}

/** Hits one key again and again, since a race of a few milliseconds is not won each time. */
function repeated(event: string, traits = "none"): Arguments {
  return { events: Array(4).fill(event).join(), workloads: "register", traits };
}

/** Each fault strikes after a commit, and during an operation. CI runs one of the two. */
function faultLives(): Arguments[] {
  return eventsOf("fault").flatMap((fault, turn) => {
    const afterCommit = { events: `${fault}@commit`, workloads: fewerWorkloads[fault] };
    const duringOperation = {
      events: `deadHost+${operations[turn % operations.length]}+${fault}`,
      workloads: someWorkloads(turn),
    };
    if (!isSample()) return [afterCommit, duringOperation];
    return turn % 3 === 2 ? afterCommit : duringOperation;
  });
}

/**
 * Each workload runs under faults that are aimed at its marks and at those of a failover. It runs
 * alone, and in CI beside a few others.
 */
function aimedLives(): Arguments[] {
  const steps = [
    "crash@mark+pause@mark",
    "firewall@mark+crash@mark",
    "reshard+partition@mark",
    "crash@mark",
  ];
  const groups = Array.from({ length: turns }, (_, turn) => someWorkloads(turn));
  return (isSample() ? groups : allWorkloads).map((it) => ({
    events: steps.join(),
    workloads: it,
  }));
}

export function standardLives(): Arguments[] {
  return [
    repeated("crash@commit"),
    repeated("powerCut@answer", "noLeases"),
    repeated("firewall@commit"),
    ...aimedLives(),
    ...faultLives(),
    { events: "deadHost+deploy", workloads: "register,primaryStore,regions" },
    { events: "deploy,leave+crash", traits: "workerHosts" },
    {
      events: "deploy,addressChange,replace",
      traits: "natWorker",
      workloads: "messages,presence,jobs,services,transactions",
    },
    { events: "longAbsence", workloads: "latentStore,primaryStore,register,presence,regions" },
    { events: "oldMajority", workloads: "primaryStore,register" },
    ...livesOf("outage"),
    ...livesOf("planned"),
    { events: "blueGreen", workloads: "log", "copy-seconds": "240" },
  ];
}
