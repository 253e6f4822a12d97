/**
 * Loads the plugins that run by default, as one module graph. Deno walks the graph again for each
 * `import()` of a new module, so one import is faster than one for each plugin.
 */
import "./admin/maintenance/plugin.ts";
import "./admin/maintenance/rolling_restart_plugin.ts";
import "./admin/plugin.ts";
import "./admin/views/plugin.ts";
import "./balancers/adaptive.ts";
import "./balancers/round_robin.ts";
import "./bulk/files.ts";
import "./bulk/transfer/plugin.ts";
import "./coordination/raft.ts";
import "./cron/plugin.ts";
import "./discovery/static.ts";
import "./failovers/plugin.ts";
import "./gateways/http.ts";
import "./identity/invitations.ts";
import "./identity/plugin.ts";
import "./identity/policy.ts";
import "./identity/removal.ts";
import "./identity/renewal/plugin.ts";
import "./locks/plugin.ts";
import "./membership/swim.ts";
import "./messaging/delivery/plugin.ts";
import "./messaging/messenger/plugin.ts";
import "./metrics/prometheus.ts";
import "./peers/plugin.ts";
import "./replication_log/plugin.ts";
import "./services/plugin.ts";
import "./sessions/plugin.ts";
import "./shared_stores/plugin.ts";
import "./spores/latent.ts";
import "./spores/plugin.ts";
import "./stores/databases.ts";
import "./stores/file.ts";
import "./tracing/opentelemetry.ts";
import "./transactions/plugin.ts";
import "./transports/sockets.ts";
import "./transports/tls.ts";
import "./upgrade/plugin.ts";
