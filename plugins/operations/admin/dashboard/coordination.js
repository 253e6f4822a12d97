/** Coordination: the Raft group, locks, elections and cron jobs. */
// @ts-check
/** @import { ViewTypes } from "./types.ts" */
import { view } from "./state.js";
import {
  badge,
  card,
  figure,
  h,
  heading,
  loaded,
  ms,
  nodeLink,
  nodeLinks,
  since,
  table,
  time,
} from "./ui.js";

const runTones = { running: "info", done: "healthy", failed: "unhealthy", lost: "degraded" };

/** @param {ViewTypes["coordination"]} status */
function group({ leader, term, voters, learners, spare }) {
  const margin = spare < 0
    ? badge("unhealthy", "no quorum")
    : spare === 0
    ? badge("degraded", "quorum at risk")
    : badge("healthy", "quorum");
  return h(
    ".figures",
    figure("Leader", nodeLink(leader), h("span.quiet", `term ${term}`)),
    figure("Voters", voters.length, nodeLinks(voters)),
    figure("Failure tolerance", Math.max(0, spare), h("span", margin)),
    figure("Learners", learners.length, learners.length > 0 && nodeLinks(learners)),
  );
}

/** @param {ViewTypes["locks"]} view */
function locks({ locks }) {
  return table(locks, {
    Name: (it) => it.name,
    Kind: (it) => it.kind,
    Holder: (it) => nodeLink(it.holder),
    Waiting: (it) => nodeLinks(it.waiting),
    "#Requested": (it) => `${since(it.since)} ago`,
    "#Fencing token": (it) => it.fence,
  }, "No locks are held and no elections are active.");
}

/** @param {ViewTypes["jobs"]["jobs"][number]} job */
function runHistory({ name, runs }) {
  const marks = runs.toReversed().map((run) => h(`i.${runTones[run.state]}`));
  return runs.length > 0 && h(
    "details",
    h("summary", { "aria-label": `The runs of ${name}` }, h("span.runs", marks)),
    runs.map(({ at, node, state, error }) =>
      h(".wrap", badge(runTones[state], state), ` ${time(at)} on ${node}`, error && `: ${error}`)
    ),
  );
}

/** @param {ViewTypes["jobs"]} view */
function jobs({ jobs }) {
  return table(jobs, {
    Job: (it) => it.name,
    Schedule: (it) => h("span.mono", `${it.pattern} ${it.timeZone}`),
    Runs: runHistory,
    "Last run": ({ runs: [run] }) =>
      run &&
      h(
        "span.list",
        badge(runTones[run.state], run.state),
        `${since(run.at)} ago`,
        h("span.wrap", run.error),
      ),
    Node: ({ runs: [run] }) => nodeLink(run?.node),
    "#Duration": ({ runs: [run] }) => ms(run?.tookMs ?? undefined),
  }, "No cron jobs. Create one with node.cron().");
}

export function coordination() {
  return [
    heading("Coordination", "The Raft group, locks, leader elections and cron jobs."),
    loaded(view("coordination"), (status) => {
      return [
        group(status),
        card("Locks and elections", loaded(view("locks"), locks)),
        card("Cron jobs", loaded(view("jobs"), jobs)),
      ];
    }, "This node runs no coordination plugin (raft or etcd-coordination)."),
  ];
}
