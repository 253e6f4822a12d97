/** The GraphQL schema. Counts are floats, because `Int` has only 32 bits. */
export const typeDefs = /* GraphQL */ `
  "Any JSON value."
  scalar JSON

  enum Health { healthy degraded unhealthy }
  enum LogLevel { debug info warn error }

  type Query {
    "All nodes except the queried one, including those that left."
    peers: [Node!]!
    "The nodes and their links, at most a second old."
    topology: Topology!
    "A node by id, or null if it is unknown."
    nodeInfo(nodeId: ID!): Node
    "The nodes that are unhealthy and have not left."
    unhealthyNodes: [Node!]!
    "The health of all nodes that have not left."
    clusterHealth: ClusterHealth!
    "A node's traffic statistics. Default: the queried node."
    networkStats(nodeId: ID): NetworkStats
    "A node's view as the REST API returns it, such as config or routing. 'views' lists them."
    view(name: String!, nodeId: ID): JSON
    "The latest events from all nodes, at most 1000."
    events(tail: Int! = 100): [Event!]!
  }

  "Without a nodeId, a mutation applies to the node that receives it."
  type Mutation {
    "Dials up to 64 addresses; succeeds if one of them responds."
    joinCluster(seedNodes: [String!]!): Joined!
    "Starts a graceful leave, after which the node stops."
    leaveCluster: Boolean!
    "Overrides a dotted configuration key until the process exits. Omit value to reset it."
    updateConfig(key: String!, value: JSON, nodeId: ID): Boolean!
    "Drains a node, so that it accepts no new work."
    drainNode(nodeId: ID!): Boolean!
    "Drains and restarts a supervised node."
    restartNode(nodeId: ID!): Boolean!
    "Permanently removes a node."
    removeNode(nodeId: ID!): Boolean!
    "Sets the balancer of one service or of all. Omit balancer to restore the configured one."
    setStrategy(balancer: String, service: String, nodeId: ID): Boolean!
    "Sets a node's log level."
    setLogLevel(level: LogLevel!, nodeId: ID): Boolean!
  }

  type Subscription {
    "Events from all nodes, starting now or after the event with the given id."
    peerEvents(after: ID): Event!
    "The topology, now and whenever a node or link is added, removed or changes state or health."
    topologyChanges: Topology!
    "A node's traffic statistics, now and then every intervalSecs seconds (1 to 3600)."
    networkStatsStream(intervalSecs: Int! = 5, nodeId: ID): NetworkStats!
  }

  type Node {
    id: ID!
    "The same as id."
    nodeId: ID!
    "sclerotia, rhizomorph or hyphae."
    type: String!
    address: String
    "joining, alive, suspect, dead, left or draining."
    state: String!
    health: Health!
    "The node's failing health checks, most severe first."
    failing: [FailingCheck!]!
    datacenter: String
    rack: String
    version: String!
    "CPU usage of the node's process, in cores; null if not reported."
    cpu: Float
    "The methods that the node serves; null if not reported."
    methods: [Method!]
  }

  type FailingCheck { check: String!, status: Health!, reason: String! }

  "Method statistics. Rates are per second; percentiles cover the last minute."
  type Method {
    service: String!
    method: String!
    calls: Float!
    errors: Float!
    callRate: Float!
    errorRate: Float!
    p50Ms: Float
    p99Ms: Float
  }

  type Topology {
    cluster: String!
    localNode: ID!
    "Nodes that are alive, suspect or draining."
    clusterSize: Int!
    members: [Node!]!
    links: [Link!]!
  }

  type Link {
    from: ID!
    to: ID!
    "The relay node, if the link is relayed."
    via: ID
    transport: String!
    profile: String!
    health: Health!
    roundTripMs: Float
    "Bytes per second, in both directions."
    byteRate: Float!
  }

  type ClusterHealth {
    "healthy if all nodes are, unhealthy if all are or writes are refused, otherwise degraded."
    status: Health!
    healthy: Int!
    degraded: Int!
    unhealthy: Int!
    reasons: [String!]!
  }

  "Totals over a node's current links."
  type NetworkStats {
    messagesSent: Float!
    messagesReceived: Float!
    bytesSent: Float!
    bytesReceived: Float!
    activeConnections: Int!
    "The mean round-trip time."
    avgLatencyMs: Float
  }

  type Event {
    id: ID!
    "The event type, such as node_joined or node_failed. lagged marks a gap of missed events."
    type: String!
    "Unix time in milliseconds, by the clock of the seenBy node."
    at: Float!
    seenBy: ID!
    "The node that the event concerns."
    nodeId: ID
    "The whole event."
    data: JSON!
  }

  type Joined { success: Boolean!, message: String!, clusterSize: Int! }
`;
