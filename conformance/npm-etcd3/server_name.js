// The suite connects to 127.0.0.1, which grpc-js also sends as the name of the TLS server. Node refuses that, so this gives a name.
'use strict';
const tls = require('tls');

const { connect } = tls;
tls.connect = (first, ...rest) => connect(first.servername === '127.0.0.1' ? { ...first, servername: 'localhost' } : first, ...rest);
