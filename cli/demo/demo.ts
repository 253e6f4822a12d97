/**
 * The main demo: a cluster of local processes under load loses a server, or a whole rack, to kill
 * -9 and gets it back.
 *
 * It starts the servers (sclerotia and rhizomorphs) and one client (hyphae), lets the client call
 * for a while, and kills the victims. When the client has been rerouted and gossip has declared the
 * victims dead, it restarts them. Once they answer again, it stops the client and judges the run.
 *
 * With `--keep`, the victims are killed repeatedly, for viewers of the dashboard.
 */
import { orAborted, textOf } from "../../core/mod.ts";
import { dashboardAddress } from "../commands/monitoring/dashboard.ts";
import { DemoCluster, type DemoEnvironment, type DemoNode } from "./cluster.ts";
import { TimelineRecorder, type Verdict } from "./timeline.ts";
import type { ViewState } from "./view.ts";

/** A scenario: the nodes of the cluster, and those that are killed. */
export interface DemoScenario {
  readonly title: string;
  readonly cast: readonly DemoNode[];
  /** Servers, by id. */
  readonly victims: readonly string[];
  /** The victims' collective name in messages. */
  readonly called: string;
}

/** One server dies. */
export const oneServer: DemoScenario = {
  title: "mycnet demo: five processes, mutual TLS, one kill -9",
  cast: [
    { id: "oak", type: "sclerotia" },
    { id: "elm", type: "sclerotia" },
    { id: "fern", type: "rhizomorph" },
    { id: "moss", type: "rhizomorph" },
    { id: "client", type: "hyphae" },
  ],
  victims: ["elm"],
  called: "elm",
};

/** Half of the servers die at once, as they do when a rack loses its power. */
export const wholeRack: DemoScenario = {
  title: "mycnet demo --rack: six servers in two racks, and one rack loses power",
  cast: [
    { id: "oak", type: "sclerotia", rack: "north" },
    { id: "elm", type: "rhizomorph", rack: "north" },
    { id: "ash", type: "rhizomorph", rack: "north" },
    { id: "fern", type: "sclerotia", rack: "south" },
    { id: "moss", type: "rhizomorph", rack: "south" },
    { id: "reed", type: "rhizomorph", rack: "south" },
    { id: "client", type: "hyphae" },
  ],
  victims: ["fern", "moss", "reed"],
  called: "rack south",
};

const numbers = ["no", "one", "two", "three", "four", "five", "six", "seven"];
/** The time under load before the kill, in ms. Each later step pauses for a third of it. */
const calmMs = 3000;

/** How the demo is run. */
export interface DemoOptions extends DemoEnvironment {
  readonly play: DemoScenario;
  /** Called at most ten times a second with the state to display. Must not throw. */
  readonly show: (state: ViewState) => void;
  /**
   * If given, it is called when the scenario is over, and the nodes run on until `signal` aborts.
   */
  readonly keep?: (where: { admin: string; dashboard: string; folder: string }) => void;
}

/** Kills and restarts the victims in a loop, until a step fails or the signal aborts. */
async function killRepeatedly(
  cluster: DemoCluster,
  { host, signal, play: { victims, called } }: DemoOptions,
  say: (status: string) => void,
): Promise<never> {
  while (true) {
    await host.sleep(15_000, signal);
    say(`kill -9 ${victims.join(", ")}, once more; Ctrl-C ends it`);
    await cluster.kill(victims);
    await host.sleep(10_000, signal);
    await cluster.start(victims, "server");
    say(`${called} is back for 15 s; keys and tokens in ${cluster.folder}; Ctrl-C ends it`);
  }
}

/** Runs the demo. Rejects only if it could not be set up. */
export async function runDemo(options: DemoOptions): Promise<Verdict> {
  const { host, signal, show, keep, play: { title, cast, victims, called } } = options;
  await using cluster = await DemoCluster.create(options, cast);
  const story = new TimelineRecorder("client");
  cluster.onReport = (id, report) => story.report(id, report);
  let status = "";
  let dashboard: string | undefined;
  const say = (now: string) => {
    status = now;
    const nodes = cast.map((it) => {
      const pid = cluster.pid(it.id);
      return { ...it, pid, up: pid !== undefined };
    });
    show({ title, nodes, status, dashboard, load: story.load, timeline: story.timeline() });
  };
  using _drawing = host.every(100, () => say(status));
  try {
    say(`starting ${numbers[cast.length]} processes`);
    const servers = cast.filter((it) => it.type !== "hyphae").map((it) => it.id);
    await cluster.start(servers, "server");
    const admin = await cluster.admin(cast[0].id);
    if (keep !== undefined) dashboard = await dashboardAddress(admin);
    await cluster.start(["client"], "client");
    await cluster.until(
      "the client has called every server",
      () => servers.every((id) => (story.load?.byNode[id] ?? 0) > 0),
    );
    say(`healthy; about to kill ${called}`);
    await host.sleep(calmMs, signal);

    say(`kill -9 ${victims.join(", ")}`);
    story.killed(victims, host.wallTime());
    await cluster.kill(victims);
    await cluster.until("the client has noticed", () => story.has("noticed"));
    await cluster.until("a call has been rerouted", () => story.has("rerouted"));
    say(`running on without ${called}`);
    await cluster.until("gossip has declared it dead", () => story.has("dead"));
    await host.sleep(calmMs / 3, signal);

    say(`starting ${called} again`);
    story.restarted(host.wallTime());
    await cluster.start(victims, "server");
    await cluster.until(`${called} answers again`, () => story.has("back"));
    say("healthy again");
    await host.sleep(calmMs / 3, signal);
    if (keep !== undefined) {
      const { address } = admin;
      say(`kept running at ${address}; keys and tokens in ${cluster.folder}; Ctrl-C ends it`);
      keep({ admin: address, dashboard: dashboard!, folder: cluster.folder });
      await killRepeatedly(cluster, options, say).catch(async (error) => {
        // A viewer may have removed a victim from the cluster, and wants to see the effect.
        if (!signal.aborted) say(`no more kills: ${textOf(error)}; Ctrl-C ends it`);
        await orAborted(new Promise(() => {}), signal).catch(() => {});
      });
    }
    say("the client is finishing");
    await cluster.stop(["client"]);
    return story.verdict();
  } catch (error) {
    return story.verdict(signal.aborted ? "interrupted" : textOf(error));
  }
}
