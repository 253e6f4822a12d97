/** What the schema cannot tell about a setting. The patterns match its dotted path. */

/** The policy that lets workers query sessions, and those among the hosts hold regions. */
export const workerRights = [
  { types: ["rhizomorph"], read: ["sessions"] },
  { nodes: Array.from({ length: 30 }, (_, at) => `n${at + 1}`), hold: ["*"] },
];

/** The settings that no reload changes. */
export const excluded: readonly RegExp[] = [
  // They differ between nodes, or make a node another one.
  /^node\.(id|type|cluster|rack|machine|supervised|ephemeral)$|Address$|\.(addresses|seeds|join|bootstrap|found)$/,
  // They need real files, keys or servers.
  /(Path|Dir|Key)$|\.(folder|dir|root|token|backups|insecure|verifyClient|encryption|tracking)$/,
  // The WAN profile refuses them.
  /^profiles\.wan\.(?!compression|adaptation)/,
  // They ask for less than the checks demand, or for more than three nodes in one place can give.
  /\.(inMemory|persistent|copies|minCopies|minDatacenters)$/,
];

/** Values for the settings that have no default to start from, or for which few make sense. */
export const examples: readonly (readonly [RegExp, ...unknown[]])[] = [
  [/^node\.datacenter$/, "east", "west"],
  [/^node\.capacity\.cpus$/, 2, 8],
  [/^node\.(capacity\.\w+Bytes|memoryLimit)$/, 2 ** 32],
  [/\.(metadata|tags)$/, { team: "red" }, { team: "blue" }],
  [/\.compressions$/, ["lz4", "zstd"], ["snappy"]],
  [/\.link\.maxStreams$/, 256, 512],
  [/\.maxEndlessStreams$/, 1000, 50_000],
  [/\.transports$/, ["tls"]],
  [/\.adaptation$/, { strategy: "bandwidth-based" }],
  [/policy\.allow$/, [...workerRights, { nodes: ["other"], read: ["sessions"] }]],
  [/policy\.callers$/, {}],
  [/tls\.cipherSuites$/, ["TLS_AES_256_GCM_SHA384"]],
  [/\.(handshakeTimeout|dormantInterval|directoryInterval|drainTimeout)$/, "6s"],
  [/\.pool\.maxAge$/, "6m"],
  [/\.batch\.delay$|adaptive\.(roundTrip|bandwidth)$/, 1],
  [/databases\.reserve$/, "1Gi", 0],
  [/raft\.voters$/, 3, 5, 7],
  [/services\.balancer$/, "round_robin"],
  [/services\.slowStart$/, "5s"],
  [/services\.weights$/, { n1: 2 }],
  [/services\.(routes|rates)$/, {}],
  [/services\.max(Records|DirectoryBytes)$|swim\.maxStreamBytes$/, 1_000_000],
  [/swim\.(probeTimeout|gossipInterval|lag)$/, "300ms"],
  [/swim\.(probeInterval|pause|suspicionMin)$/, "2s"],
  [/swim\.(streamTimeout|smallSuspicionMax|gossipToTheDead|pushPullInterval|dead\w+)$/, "20s"],
  [/swim\.(\w+(Mult|Periods|Checks|Confirmations)|awarenessMax|smallMembers|gossipNodes)$/, 4],
  [/swim\.(packetBytes|max\w+)$/, 1000],
  [/files\.allow$/, { nodes: ["web"] }],
];
