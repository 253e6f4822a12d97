/**
 * The dashboard's files, served without a build step. They are imported as text so that they are
 * included in a compiled executable.
 */
import preact from "preact" with { type: "text" };
import actions from "./actions.js" with { type: "text" };
import api from "./api.js" with { type: "text" };
import app from "./app.js" with { type: "text" };
import application from "./application.js" with { type: "text" };
import browse from "./browse.js" with { type: "text" };
import bulk from "./bulk.js" with { type: "text" };
import call from "./call.js" with { type: "text" };
import chart from "./chart.js" with { type: "text" };
import coordination from "./coordination.js" with { type: "text" };
import failovers from "./failovers.js" with { type: "text" };
import focus from "./focus.js" with { type: "text" };
import icon from "./icon.svg" with { type: "text" };
import index from "./index.html" with { type: "text" };
import intent from "./intent.js" with { type: "text" };
import logs from "./logs.js" with { type: "text" };
import map from "./map.js" with { type: "text" };
import moments from "./moments.js" with { type: "text" };
import node from "./node.js" with { type: "text" };
import overview from "./overview.js" with { type: "text" };
import paths from "./paths.js" with { type: "text" };
import plugins from "./plugins.js" with { type: "text" };
import series from "./series.js" with { type: "text" };
import queues from "./queues.js" with { type: "text" };
import services from "./services.js" with { type: "text" };
import sessionIndexes from "./session_indexes.js" with { type: "text" };
import sessionKeys from "./session_keys.js" with { type: "text" };
import sessions from "./sessions.js" with { type: "text" };
import spores from "./spores.js" with { type: "text" };
import state from "./state.js" with { type: "text" };
import stores from "./stores.js" with { type: "text" };
import style from "./style.css" with { type: "text" };
import timeline from "./timeline.js" with { type: "text" };
import ui from "./ui.js" with { type: "text" };
import workflows from "./workflows.js" with { type: "text" };

/** File contents by name. */
export const files: ReadonlyMap<string, string> = new Map(Object.entries({
  "actions.js": actions,
  "api.js": api,
  "app.js": app,
  "application.js": application,
  "browse.js": browse,
  "bulk.js": bulk,
  "call.js": call,
  "chart.js": chart,
  "coordination.js": coordination,
  "failovers.js": failovers,
  "focus.js": focus,
  "icon.svg": icon,
  "index.html": index,
  "intent.js": intent,
  "logs.js": logs,
  "map.js": map,
  "moments.js": moments,
  "node.js": node,
  "overview.js": overview,
  "paths.js": paths,
  "plugins.js": plugins,
  "series.js": series,
  "queues.js": queues,
  "services.js": services,
  "session_indexes.js": sessionIndexes,
  "session_keys.js": sessionKeys,
  "sessions.js": sessions,
  "spores.js": spores,
  "state.js": state,
  "stores.js": stores,
  "style.css": style,
  "timeline.js": timeline,
  "workflows.js": workflows,
  // An import map would be an inline script, which the policy forbids.
  "ui.js": ui.replace(/from "[^"]*preact[^"]*"/g, 'from "./preact.js"'),
  "preact.js": preact.replace(/\/\/# sourceMappingURL.*/, ""),
}));
