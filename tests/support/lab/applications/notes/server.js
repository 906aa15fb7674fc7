const http = require("http");

const server = http.createServer((request, response) => response.end("notes 1\n"));
server.listen(process.env.PORT || 3000);
process.on("SIGTERM", () => server.close());
