// All tests in the browser run in this one process, so that they share the browsers and one
// `jangada web`.

import { after } from "node:test";
import { stop } from "./support.js";
import "./newcomer.js";
import "./controls.js";
import "./locks.js";
import "./lessons.js";
import "./exercise.js";
import "./talks.js";
import "./sharing.js";
import "./access.js";
import "./layout.js";
import "./watching.js";

after(stop);
