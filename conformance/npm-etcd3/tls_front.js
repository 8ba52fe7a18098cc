// A TLS front for a plain-text endpoint, since the suite speaks TLS alone: bytes pass unchanged, h2 by ALPN.
//
//     node tls_front.js CERTIFICATES HOST PORT     prints the port that it listens on, and serves until killed
'use strict';
const fs = require('fs');
const net = require('net');
const { Transform } = require('stream');
const tls = require('tls');

const FRAME_HEAD_BYTES = 9;
const HEADERS = 1;
const END_STREAM = 1;

// Passes whole frames, and keeps the headers of an answer back until the next frame is there. One test throws away what arrives in
// four milliseconds of a live connection. If these end between the headers and their message, the client sees a broken connection.
function headersWithTheirMessage() {
  let held = Buffer.alloc(0);
  return new Transform({
    transform(chunk, _, done) {
      held = Buffer.concat([held, chunk]);
      let ready = 0;
      for (let start = 0; start + FRAME_HEAD_BYTES <= held.length; ) {
        const end = start + FRAME_HEAD_BYTES + held.readUIntBE(start, 3);
        if (end > held.length) break;
        if (held[start + 3] !== HEADERS || held[start + 4] & END_STREAM) ready = end;
        start = end;
      }
      if (ready > 0) this.push(held.subarray(0, ready));
      held = held.subarray(ready);
      done();
    },
  });
}

const [certificates, host, port] = process.argv.slice(2);
const options = {
  cert: fs.readFileSync(`${certificates}/certs/etcd0.localhost.crt`),
  key: fs.readFileSync(`${certificates}/private/etcd0.localhost.key`),
  ALPNProtocols: ['h2'],
};
const server = tls.createServer(options, client => {
  const upstream = net.connect(Number(port), host);
  // Either side may vanish: the other one is closed with it.
  client.on('error', () => upstream.destroy()).on('close', () => upstream.destroy());
  upstream.on('error', () => client.destroy()).on('close', () => client.destroy());
  client.pipe(upstream).pipe(headersWithTheirMessage()).pipe(client);
});
server.listen(0, '127.0.0.1', () => console.log(server.address().port));
