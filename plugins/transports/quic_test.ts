import { transportConformance } from "../../testing.ts";
import { clusterTest } from "../../tests/harness/leaks.ts";
import quic from "./quic.ts";

transportConformance(quic, { test: clusterTest });
