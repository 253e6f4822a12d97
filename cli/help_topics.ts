/** How help relates the commands to each other. */

/** The commands by task, in the order of the program's help. */
export const commandGroups: Readonly<Record<string, readonly string[]>> = {
  "Everyday commands": [
    "new",
    "dev",
    "node",
    "status",
    "dashboard",
    "logs",
    "call",
    "sessions",
    "queues",
    "workflows",
    "backup",
    "rolling-restart",
  ],
  "Set up a cluster": ["demo", "init", "invite", "join", "manifest", "config", "plugins"],
  "Watch it": ["top", "events", "failovers", "services", "peers", "members"],
  "Maintain and recover it": ["drain", "leave", "remove", "upgrade", "restore", "coordination"],
  "Manage data and traffic": [
    "store",
    "cron",
    "transactions",
    "free-keys",
    "topics",
    "outbox",
    "route",
    "memory",
    "vm",
    "spores",
    "cp",
  ],
  "Secure it": ["certs", "policy", "gateway-token", "keyring", "state-key"],
  "Use gossip": ["event", "query", "rtt", "force-leave"],
};

/** Commands that are easily confused, with the case for each. */
export const alternatives: readonly Readonly<Record<string, string>>[] = [
  {
    "drain": "The node will stop for a short time, and return with its data.",
    "leave": "The node still runs, and is to go for good: it hands everything over first.",
    "remove": "The machine is gone or compromised, and its id must never rejoin.",
    "force-leave": "A dead member only clutters `members`. It bans nothing.",
  },
  {
    "peers": "To see one node's connections, and why a link fails.",
    "members": "To see which nodes gossip holds to be alive or dead.",
    "status": "To see whether the cluster is healthy.",
  },
  {
    "events": "To read what has happened in the cluster, such as failures.",
    "event": "To broadcast a short message of your own.",
  },
];
