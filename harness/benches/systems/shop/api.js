const express = require('express'), crypto = require('crypto');
const { bug, pool, tx, redis } = require('./lib');
const app = express().use(express.json());
const h = (fn) => (req, res, next) => fn(req, res, next).catch(next);
const refuse = (status, error) => Object.assign(new Error(error), { status });
const hash = (pw, salt) => crypto.scryptSync(pw, salt, 32, { N: 1024 }).toString('hex');

app.get('/health', (req, res) => res.json({ ok: true }));
app.post('/signup', h(async (req, res) => {
  const salt = crypto.randomUUID();
  const r = await pool.query('insert into users(email,salt,hash) values($1,$2,$3) on conflict do nothing returning id', [req.body.email, salt, hash(req.body.password, salt)]);
  if (!r.rowCount) throw refuse(409, 'email_taken');
  res.status(201).json(r.rows[0]);
}));
app.post('/login', h(async (req, res) => {
  const u = (await pool.query('select * from users where email=$1', [req.body.email])).rows[0];
  if (!u || u.hash !== hash(req.body.password, u.salt)) throw refuse(401, 'bad_credentials');
  const token = crypto.randomUUID();
  await pool.query('insert into sessions values($1,$2)', [token, u.id]);
  res.cookie('sid', token, { httpOnly: true }).json({ token });
}));
app.use(h(async (req, res, next) => {
  const token = /^Bearer (.+)/.exec(req.get('authorization') || '')?.[1] || /sid=([^;]+)/.exec(req.get('cookie') || '')?.[1];
  const s = token && (await pool.query('select user_id from sessions where token=$1', [token])).rows[0];
  if (!s) throw refuse(401, 'unauthorized');
  req.user = s.user_id; next();
}));

app.post('/products', h(async (req, res) => {
  const { sku, price, stock } = req.body;
  await tx(async (c) => {
    if (!(await c.query('insert into products(sku,price) values($1,$2) on conflict do nothing', [sku, price])).rowCount) throw refuse(409, 'exists');
    await c.query('insert into stock values($1,$2)', [sku, stock]);
  });
  res.status(201).location(`/products/${sku}`).json({ sku });
}));
// Cache-aside. An update raises a version floor before it commits; fills below the floor are dropped.
const FILL = `if tonumber(ARGV[1]) >= tonumber(redis.call('get', KEYS[2]) or 0) then redis.call('set', KEYS[1], ARGV[2], 'EX', 300) end`;
const FENCE = `redis.call('del', KEYS[1]); if tonumber(ARGV[1]) > tonumber(redis.call('get', KEYS[2]) or 0) then redis.call('set', KEYS[2], ARGV[1]) end`;
const plainCache = bug('cache_early') || bug('cache_fill');
app.get('/products/:sku', h(async (req, res) => {
  const key = `product:${req.params.sku}`;
  const hit = await redis.get(key).catch(() => null);
  if (hit) return res.type('json').send(hit);
  const p = (await pool.query('select sku,price,version from products where sku=$1', [req.params.sku])).rows[0];
  if (!p) throw refuse(404, 'not_found');
  const text = JSON.stringify(p);
  await (plainCache ? redis.set(key, text, 'EX', 300) : redis.eval(FILL, 2, key, key + ':floor', p.version, text)).catch(() => {});
  res.json(p);
}));
app.put('/products/:sku', h(async (req, res) => {
  const key = `product:${req.params.sku}`;
  await tx(async (c) => {
    const p = (await c.query('update products set price=$2, version=version+1 where sku=$1 returning version', [req.params.sku, req.body.price])).rows[0];
    if (!p) throw refuse(404, 'not_found');
    if (bug('cache_early')) await redis.del(key);
    else if (!plainCache) await redis.eval(FENCE, 2, key, key + ':floor', p.version);
  });
  if (bug('cache_fill')) await redis.del(key);
  res.status(204).end();
}));
app.get('/products/:sku/stock', h(async (req, res) => {
  const s = (await pool.query('select qty from stock where sku=$1', [req.params.sku])).rows[0];
  if (!s) throw refuse(404, 'not_found');
  res.json(s);
}));
app.post('/coupons', h(async (req, res) => {
  if (!(await pool.query('insert into coupons(code) values($1) on conflict do nothing', [req.body.code])).rowCount) throw refuse(409, 'exists');
  res.status(201).json({ code: req.body.code });
}));

app.post('/orders', h(async (req, res) => {
  const { sku, qty, coupon, ref } = req.body, key = req.get('idempotency-key');
  const previous = async (c) => (await c.query('select order_id from idempotency where user_id=$1 and key=$2', [req.user, key])).rows[0]?.order_id;
  let fresh = false;
  const id = await tx(async (c) => {
    if (key && bug('idem')) { const seen = await previous(c); if (seen) return seen; }
    else if (key && !(await c.query('insert into idempotency values($1,$2) on conflict do nothing', [req.user, key])).rowCount) return previous(c);
    if (coupon && !(await c.query('update coupons set used=true where code=$1 and not used', [coupon])).rowCount) throw refuse(409, 'coupon_unavailable');
    if (bug('stock')) {
      const row = (await c.query('select qty from stock where sku=$1', [sku])).rows[0];
      if (!row || row.qty < qty) throw refuse(409, 'out_of_stock');
      await c.query('update stock set qty=$2 where sku=$1', [sku, row.qty - qty]);
    } else if (!(await c.query('update stock set qty=qty-$2 where sku=$1 and qty>=$2', [sku, qty])).rowCount) throw refuse(409, 'out_of_stock');
    const { id } = (await c.query('insert into orders(user_id,sku,qty,coupon,ref) values($1,$2,$3,$4,$5) returning id', [req.user, sku, qty, coupon, ref])).rows[0];
    if (key && !bug('idem')) await c.query('update idempotency set order_id=$3 where user_id=$1 and key=$2', [req.user, key, id]);
    if (!bug('no_outbox')) await c.query('insert into outbox(order_id) values($1)', [id]);
    fresh = true;
    return id;
  });
  if (fresh && bug('no_outbox')) await redis.rpush('events', id);
  if (fresh && key && bug('idem')) await pool.query('insert into idempotency values($1,$2,$3) on conflict do nothing', [req.user, key, id]);
  res.status(201).location(`/orders/${id}`).json({ id });
}));
app.get('/orders/:id', h(async (req, res) => {
  const o = (await pool.query('select id,sku,qty,coupon,ref from orders where id=$1 and user_id=$2', [req.params.id, req.user])).rows[0];
  if (!o) throw refuse(404, 'not_found');
  res.json(o);
}));
app.get('/orders', h(async (req, res) => {
  const limit = Math.min(+req.query.limit || 20, 100);
  const { rows } = await pool.query('select id,sku,qty,coupon,ref from orders where user_id=$1 and id>$2 order by id limit $3', [req.user, +req.query.after || 0, limit]);
  res.json({ items: rows, next: rows.length === limit ? rows.at(-1).id : null });
}));
app.post('/exports', h(async (req, res) => {
  const { id } = (await pool.query('insert into jobs(user_id) values($1) returning id', [req.user])).rows[0];
  res.status(202).location(`/jobs/${id}`).end();
}));
app.get('/jobs/:id', h(async (req, res) => {
  const j = (await pool.query('select id,state,result from jobs where id=$1 and user_id=$2', [req.params.id, req.user])).rows[0];
  if (!j) throw refuse(404, 'not_found');
  res.json(j);
}));
app.use((e, req, res, _next) => {
  if (!e.status) console.error(req.method, req.url, e.message);
  res.status(e.status || 500).json({ error: e.status ? e.message : 'internal' });
});
app.listen(process.env.PORT, process.env.HOST || '127.0.0.1', () => console.log('listening'));
