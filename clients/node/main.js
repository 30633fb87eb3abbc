// This program puts a value into Quoral and gets it back. docs/clients.md explains it.
//
//     node main.js 127.0.0.1:7400 127.0.0.1:7410 127.0.0.1:7420
import { randomBytes } from 'node:crypto';
import { Cluster, detail } from './cluster.js';

const cluster = new Cluster(process.argv.slice(2));
await cluster.identify();
const key = Buffer.from('greeting');

// The id names this write. A node that gets the write a second time does not apply it again.
const put = { key, value: Buffer.from('hello from Node'), requestId: randomBytes(16) };
const first = await cluster.put(put);
const second = await cluster.put(put);
console.log('sent twice, applied once:', first.stamp === second.stamp);

// If the key is missing, this is no error: there are no siblings then.
const got = await cluster.get({ key });
for (const sibling of got.siblings) {
  console.log('greeting:', sibling.value.toString());
}

try {
  await cluster.get({ keyspace: 'nowhere', key });
} catch (error) {
  console.log('error:', error.message);
  console.log('applied:', detail(error).applied);
}
cluster.close();
