const http = require("node:http");
const { buffer } = require("node:stream/consumers");
const { Webhook } = require("standardwebhooks");

const verifier = new Webhook(process.env.WEBHOOK_SECRET);

http.createServer(async (request, response) => {
  try {
    verifier.verify(await buffer(request), request.headers);
    response.writeHead(204).end();
  } catch (error) {
    console.error(error.message);
    response.writeHead(401).end();
  }
}).listen(Number(process.env.PORT), "127.0.0.1");
