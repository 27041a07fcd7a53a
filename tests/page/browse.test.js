// All tests of `jangada browse` run in this one process, so that they share a browser and a server.

import "./browse/files.js";
import "./browse/uploads.js";
import "./browse/buckets.js";
import "./browse/access.js";
import "./browse/write_table.js";
import "./browse/archive.js";
import "./browse/guards.js";
import "./browse/health.js";
