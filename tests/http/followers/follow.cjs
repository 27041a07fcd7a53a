// Prints a line for each event of the watch at a URL. The package reconnects by itself.
const { EventSource } = require("eventsource");

const source = new EventSource(process.argv[2]);
source.addEventListener("progress", () => console.log("progress"));
source.onmessage = (event) => console.log(`change ${JSON.parse(event.data).name}`);
source.onerror = () => console.log("disconnected");
