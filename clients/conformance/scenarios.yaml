# Each scenario runs once for each of its policies, with a new client and in a new keyspace that has a feed.
#
# A step is a request to the adapter (README.md), or a method of `Scene` in scene.py. It must succeed, unless `is` names an error.
# `is` has fields that the answer must have; "*" is any value. `as` gives the answer a name, and `$name.field` is a field of it.
# A path such as `$name.results.0.stamp` goes deeper.
# `within` is the seconds that a step may take. They are far more than a client needs, and fewer than gRPC's pings or a timeout would take.
# An overloaded machine stretches them, and the timeouts of `connect`.
# Mark a scenario as `timed` if it judges times or hedges, or has a short timeout or a lock. These run first, while the machine is quiet.
# Mark it as `heavy` if it keeps the nodes busy for seconds. Only one of the suites that run side by side plays such a scenario at a time.

- name: a value is put, read and deleted
  policies: [lww, siblings, cas]
  steps:
    - {get: {key: k}, is: {values: []}}
    - {put: {key: k, value: "größe 🛒"}, as: put}
    - {put: {key: k, sort: s, value: ""}}
    - {get: {key: k}, is: {values: ["größe 🛒"], stamp: $put.stamp, expires_at_ms: 0}}
    - {delete: {key: k}}
    - {get: {key: k}, is: {values: []}}
    - {get: {key: k, sort: s}, is: {values: [""]}}
    - {put: {key: short, value: v, ttl_ms: 60000}}
    - {get: {key: short}, is: {expires_at_ms: {above: 0}}}
    - {update: {key: new, append: a}}
    - {update: {key: new, append: b}}
    - {get: {key: new}, is: {values: ["a,b"]}}

- name: a context replaces what it covers
  policies: [siblings]
  steps:
    - {put: {key: k, value: a}}
    - {get: {key: k}, as: first}
    - {put: {key: k, value: b}}
    - {put: {key: k, value: c, context: $first.context}}
    - {delete: {key: k, context: $first.context}}
    - {get: {key: k}, is: {values: [b, c]}}
    - {update: {key: k, append: d}}
    - {get: {key: k}, is: {values: ["b,c,d"]}}

- name: conditions
  policies: [cas]
  steps:
    - {put: {key: k, value: a, if_absent: true, ttl_ms: 60000}, as: first}
    - {get: {key: k}, as: got}
    - {put: {key: k, value: b, if_absent: true}, is: {error: condition, maybe: false, values: [a]}}
    - {put: {key: k, value: b, if_stamp: $first.stamp, keep_ttl: true}, is: {stamp: {above: $first.stamp}}}
    - {update: {key: k, append: c}}
    - {get: {key: k}, is: {values: ["b,c"], expires_at_ms: $got.expires_at_ms}}
    - {delete: {key: k, if_stamp: $first.stamp}, is: {error: condition, values: ["b,c"]}}
    - {put: {key: k, value: "", if_value: "b,c"}}
    - {delete: {key: k, if_value: a}, is: {error: condition, values: [""]}}
    - {delete: {key: k, if_value: ""}}
    - {put: {key: k, value: d, if_value: ""}, is: {error: condition, values: []}}
    - {repeat: {times: 12, callers: 4, request: {op: update, key: raced, append: x}}}
    - {get: {key: raced}, is: {values: ["x,x,x,x,x,x,x,x,x,x,x,x"]}}

- name: counters and sliding sessions
  policies: [cas]
  steps:
    - {add: {key: stock, amount: 2}, is: {number: 2}}
    - {add: {key: stock, amount: -3, min: 0}, is: {error: condition, maybe: false}}
    - {add: {key: stock, amount: -2, min: 0, max: 0}, is: {number: 0}}
    - {add: {key: stock, amount: 1, max: 0}, is: {error: condition}}
    - {put: {key: session, value: ada, ttl_ms: 60000}}
    - {get: {key: session}, as: first}
    - {touch: {key: session, ttl_ms: 120000}}
    - {get: {key: session}, is: {expires_at_ms: {above: $first.expires_at_ms}}, as: second}
    - {get_and_touch: {key: session, ttl_ms: 180000}, is: {values: [ada]}}
    - {get: {key: session}, is: {values: [ada], expires_at_ms: {above: $second.expires_at_ms}}}
    - {add: {key: session, amount: 1}, is: {error: invalid, maybe: false}}
    - {delete: {key: session}}
    - {touch: {key: session, ttl_ms: 60000}, is: {error: condition, values: []}}
    - {get_and_touch: {key: session, ttl_ms: 60000}, is: {values: []}}
    - {get: {key: session}, is: {values: []}}

- name: a counter takes more writes than it remembers ids
  policies: [cas]
  heavy: true
  steps:
    - {repeat: {times: 1600, callers: 16, request: {op: add, key: views, amount: 1}}}
    - {get: {key: views}, is: {values: ["1600"]}}

- name: a counter takes 20 000 writes
  policies: [cas]
  long: true
  heavy: true
  steps:
    - {repeat: {times: 20000, callers: 16, request: {op: add, key: views, amount: 1}}}
    - {get: {key: views}, is: {values: ["20000"]}}

- name: each item of a batch has its outcome
  policies: [cas]
  steps:
    - batch:
        items:
          - {op: put, key: a, value: "1"}
          - {op: add, key: a, amount: 2}
          - {op: put, key: a, value: x, if_absent: true}
          - {op: get, key: a}
          - {op: put, key: text, value: x}
          - {op: add, key: text, amount: 1}
          - {op: delete, key: text}
      is: {outcomes: [{}, {number: 3}, {error: condition}, {values: ["3"]}, {}, {error: invalid, maybe: false}, {}]}
    - {get: {key: text}, is: {values: []}}

- name: a delete in a batch needs no context
  policies: [siblings]
  steps:
    - {put: {key: k, value: a}}
    - {batch: {items: [{op: delete, key: k}]}, is: {outcomes: [{}]}}
    - {get: {key: k}, is: {values: []}}

- name: a transaction applies all its actions
  policies: [cas]
  steps:
    - {put: {key: shelf, sort: mug, value: "5"}}
    - {put: {key: cart, value: mug}}
    - {put: {key: price, value: "9"}, as: price}
    - {put: {key: session, value: new, ttl_ms: 600000}}
    - {get: {key: session}, as: session}
    - transact:
        items:
          - {op: add, key: shelf, sort: mug, amount: -2, min: 0}
          - {op: put, key: order, sort: mug, value: "2", if_absent: true, ttl_ms: 600000}
          - {op: delete, key: cart, if_value: mug}
          - {op: check, key: price, if_stamp: $price.stamp}
          - {op: check, key: closed, if_absent: true}
          - {op: put, key: session, value: "", if_value: new, keep_ttl: true}
          - {op: add, key: debt, amount: -18, ttl_ms: 600000}
      is: {results: [{number: 3}, {}, {stamp: {above: 0}}, {stamp: "0"}, {stamp: "0"}, {}, {number: -18}]}
      as: done
    - transact_get: {items: [{key: shelf, sort: mug}, {key: order, sort: mug}, {key: cart}, {key: price}, {key: closed}, {key: session}]}
      is:
        rows:
          - {values: ["3"], stamp: $done.results.0.stamp}
          - {values: ["2"], stamp: $done.results.1.stamp}
          - {values: []}
          - {values: ["9"], stamp: $price.stamp}
          - {values: []}
          - {values: [""]}
    - {get: {key: order, sort: mug}, is: {expires_at_ms: {above: 0}}}
    - {get: {key: debt}, is: {expires_at_ms: {above: 0}}}
    - {get: {key: session}, is: {expires_at_ms: $session.expires_at_ms}}

- name: a transaction says which conditions have failed, and changes nothing
  policies: [cas]
  steps:
    - {put: {key: shelf, value: "1"}, as: shelf}
    - transact: {items: [{op: put, key: order, value: "2"}, {op: add, key: shelf, amount: -2, min: 0}]}
      is: {error: condition, maybe: false, failed: [1]}
    - transact:
        items:
          - {op: check, key: a, if_value: ""}
          - {op: delete, key: shelf}
          - {op: add, key: b, amount: 1, max: 0}
          - {op: put, key: c, value: v, if_stamp: $shelf.stamp}
          - {op: delete, key: d, if_value: v}
      is: {error: condition, maybe: false, failed: [0, 2, 3, 4]}
    - {transact_get: {items: [{key: shelf}, {key: order}]}, is: {rows: [{values: ["1"], stamp: $shelf.stamp}, {values: []}]}}

- name: a transaction spans keyspaces
  policies: [cas]
  steps:
    - {ensure_keyspace: {keyspace: orders, conflicts: cas}}
    - {transact: &order {items: [{op: add, key: mug, amount: -2}, {op: put, keyspace: orders, key: mug, value: "2", if_absent: true}]}}
    - {transact: *order, is: {error: condition, failed: [1]}}
    - {transact_get: {items: [{keyspace: orders, key: mug}, {key: mug}]}, is: {rows: [{values: ["2"]}, {values: ["-2"]}]}}
    - {get: {keyspace: orders, key: mug}, is: {values: ["2"]}}

- name: a transaction whose answer is lost takes effect once
  policies: [cas]
  timed: true
  steps:
    - {connect: {timeout_ms: 60000}}
    - {lose: {text: the-shelf, then: cut}}
    - transact: &move {items: [{op: add, key: the-shelf, amount: -1}, {op: add, key: order, amount: 1, max: 3}]}
      is: {results: [{number: -1}, {number: 1}]}
    - {lose: {text: the-shelf, then: freeze}}
    - {transact: *move, is: {results: [{number: -2}, {number: 2}]}, within: 15}
    - {heal: {}}
    - {lose: {text: the-shelf, then: kill}}
    - {transact: *move, is: {results: [{number: -3}, {number: 3}]}}
    - {lose: {text: the-shelf, then: cut}}
    - {transact: *move, is: {error: condition, maybe: false, failed: [1]}}
    - {lose: {text: the-shelf, then: cut}}
    - {transact_get: {items: [{key: the-shelf}, {key: order}]}, is: {rows: [{values: ["-3"]}, {values: ["3"]}]}}
    - {connect: {timeout_ms: 2000}}
    - {lose: {text: the-value, then: cut, times: 1000}}
    - {transact: {items: [{op: put, key: k, value: the-value}]}, is: {error: unknown, maybe: true}}

- name: mistakes in a transaction are named
  policies: [cas]
  steps:
    - {put: {key: text, value: x}}
    - {transact: {items: []}, is: {error: invalid, maybe: false}}
    - {puts: {count: 101}, as: many}
    - {transact: {items: $many.items}, is: {error: invalid, maybe: false, message: "100"}}
    - {transact: {items: [&put {op: put, key: k, value: v}, {op: delete, key: k}]}, is: {error: invalid, maybe: false, message: once}}
    - {transact: {items: [*put, {op: delete, key: ""}]}, is: {error: invalid, maybe: false, message: key}}
    - {transact: {items: [*put, {op: check, key: text}]}, is: {error: invalid, maybe: false, message: condition}}
    - {transact: {items: [*put, {op: delete, keyspace: default, key: k}]}, is: {error: invalid, maybe: false, message: cas}}
    - {transact: {items: [*put, {op: delete, keyspace: nowhere, key: k}]}, is: {error: not_found, maybe: false, message: nowhere}}
    - {transact: {items: [*put, {op: add, key: text, amount: 1}]}, is: {error: invalid, maybe: false, message: number}}
    - {transact_get: {items: []}, is: {error: invalid, maybe: false}}
    - {transact_get: {items: [{key: k}, {key: k}]}, is: {error: invalid, maybe: false, message: once}}
    - {scan: {}, is: {rows: [{key: text}]}}

- name: a transaction takes 100 keys
  policies: [cas]
  steps:
    - {connect: {timeout_ms: 60000}}
    - {puts: {count: 100}, as: many}
    - {transact: {items: $many.items}}
    - {count: {}, is: {count: 100}}

- name: scans have ranges
  policies: [lww]
  steps:
    - {fill: {key: k, first: 8, count: 4, repeat: 1}, as: filled}
    - {scan: {}, is: {rows: $filled.rows}}
    - {put: {key: other, value: v}}
    - {scan: {key: k, prefix: "0001"}, is: {rows: [{sort: "00010"}, {sort: "00011"}]}}
    - {scan: {key: k, start: "00009", end: "00011"}, is: {rows: [{sort: "00009"}, {sort: "00010"}]}}
    - {scan: {key: k, reverse: true, limit: 1}, is: {rows: [{sort: "00011"}]}}
    - {count: {}, is: {count: 5}}

- name: all rows of a partition key
  policies: [lww, siblings, cas]
  heavy: true
  steps:
    # A busy machine needs many seconds for a full batch, if the nodes are not optimized.
    - {connect: {timeout_ms: 60000}}
    - {fill: {key: cart, first: 0, count: 1100, repeat: 1}}
    - {put: {key: cart, sort: x, value: a}}
    - {put: {key: carts, value: other}}
    - {count: {key: cart}, is: {count: 1101}}
    - {expire_all: {key: cart, prefix: "0000", ttl_ms: 600000}, is: {count: 10}}
    - {get: {key: cart, sort: "00009"}, is: {values: ["<00009>"], expires_at_ms: {above: 0}}}
    - {get: {key: cart, sort: "00010"}, is: {expires_at_ms: 0}}
    - {delete_all: {key: ""}, is: {error: invalid}}
    - {expire_all: {key: "", ttl_ms: 1}, is: {error: invalid}}
    - {delete_all: {key: cart, prefix: "0"}, is: {count: 1100}}
    - {delete_all: {key: cart}, is: {count: 1}}
    - {scan: {}, is: {rows: [{key: carts}]}}

- name: a write that races the deletion of all rows survives
  policies: [siblings, cas]
  steps:
    - {put: {key: k, sort: raced-row, value: older}}
    - {before: {text: raced-row, line: put k newer --sort raced-row}}
    - {delete_all: {key: k}}
    - {get: {key: k, sort: raced-row}, is: {values: [newer]}}

- name: a row that has changed meanwhile is not counted, and does not come back
  policies: [cas]
  steps:
    - {put: {key: k, sort: calm-row, value: v}}
    - {put: {key: k, sort: deleted-row, value: v}}
    - {put: {key: k, sort: written-row, value: v}}
    - {before: {text: deleted-row, line: del k --sort deleted-row}}
    - {expire_all: {key: k, ttl_ms: 600000}, is: {count: 2}}
    - {before: {text: written-row, line: put k newer --sort written-row}}
    - {delete_all: {key: k}, is: {count: 1}}
    - {scan: {}, is: {rows: [{values: [newer]}]}}

- name: a time to live for all rows keeps siblings
  policies: [siblings]
  steps:
    - {put: {key: k, value: a}}
    - {put: {key: k, value: b}}
    - {expire_all: {key: k, ttl_ms: 600000}, is: {count: 1}}
    - {get: {key: k}, is: {values: [a, b]}}
    - {expire_all: {key: k, ttl_ms: 1}}
    - {cli: {line: get k}, is: {exit: 3}}

- name: a time to live that fails halfway says so
  policies: [siblings]
  steps:
    - {repeat: {times: 60, callers: 1, request: {op: put, key: k, value: v}}}
    - {expire_all: {key: k, ttl_ms: 600000}, is: {error: "*", maybe: true, message: siblings}}

- name: an index is created, queried and dropped
  policies: [siblings]
  steps:
    - {put: {key: a, value: '{"to": {"name": "ada"}}'}}
    - {create_index: {index: names, field: to.name}}
    - {create_index: {index: names, field: to.name}}
    - {create_index: {index: names, field: other}, is: {error: "*", maybe: false, message: another index}}
    - {create_index: {index: "no name", field: f}, is: {error: invalid, maybe: false, message: name}}
    - {put: {key: b, sort: s, value: '{"to": {"name": ["adam", "zoë", ""]}}'}}
    - {built: {}}
    - {indexes: {}, is: {indexes: [{name: names, field: to.name, number: false, per_key: false}]}}
    - {query: {index: names, eq: ada}, is: {rows: [{key: a, term: ada, values: ['{"to": {"name": "ada"}}']}]}}
    - {query: {index: names, eq: ""}, is: {rows: [{key: b, sort: s, term: ""}]}}
    - {query: {index: names, prefix: ad, reverse: true}, is: {rows: [{term: adam}, {term: ada}]}}
    - {query: {index: names, start: adam}, is: {rows: [{term: adam}, {term: zoë}]}}
    - {count_query: {index: names}, is: {count: 4}}
    - {query: {index: names, key: a}, is: {error: invalid, message: per key}}
    - {query: {keyspace: nowhere, index: names}, is: {error: not_found, message: nowhere}}
    - {drop_index: {index: names}}
    - {indexes: {}, is: {indexes: []}}
    - {drop_index: {index: names}, is: {error: not_found, maybe: false, message: no index}}
    - {query_pages: {index: names}, is: {error: not_found, maybe: false, message: no index}}

- name: an index keeps numbers exact, and its queries go on from a cursor
  policies: [cas]
  steps:
    - {create_index: {index: ids, field: id, number: true, per_key: true}}
    - {put: {key: k, value: '{"id": [-2.5, 9, 10, 9223372036854775806, 9223372036854775807]}'}}
    - {put: {key: other, value: '{"id": 9}'}}
    - {built: {}, is: {indexes: [{number: true, per_key: true}]}}
    - {query: {index: ids, key: k, number: true, eq: "9223372036854775807"}, is: {rows: [{term: "9223372036854775807"}]}}
    - {query: {index: ids, key: k, number: true, start: "-2.5", end: "10"}, is: {rows: [{term: "-2.5"}, {term: "9"}]}}
    - {query_pages: {index: ids, key: k, reverse: true, limit: 3}, is: {rows: [{}, {}, {term: "10"}]}, as: first}
    - {query_pages: {index: ids, key: k, reverse: true, cursor: $first.cursor}, is: {rows: [{term: "9"}, {term: "-2.5"}], cursor: ""}}
    - {query: {index: ids, key: k, cursor: $first.cursor}, is: {error: invalid, message: another query}}
    - {query: {index: ids, key: k, number: true, start: NaN}, is: {error: invalid, message: number}}
    - {query: {index: ids, key: k, prefix: "1"}, is: {error: invalid, message: prefix}}

- name: an empty page of an index does not end a query
  policies: [lww]
  steps:
    - {create_index: {index: by_n, field: n}}
    # The index can't tell these terms apart, and they are more than a page with this limit examines.
    - {fill_long_terms: {count: 40}, as: last}
    - {built: {}}
    - {query_pages: {index: by_n, eq: $last.term, limit: 1}, is: {rows: [{}], pages: {above: 1}}}
    - {query: {index: by_n, eq: $last.term, limit: 1}, is: {rows: [{}]}}

- name: a query of an index goes on through another node
  policies: [lww]
  timed: true
  heavy: true
  steps:
    - {create_index: {index: by_n, field: n, number: true}}
    # These have 2 MiB, so the first page is shorter than the limit.
    - {fill: {key: k, first: 0, count: 40, repeat: 7500, as_json: true}, as: filled}
    - {fill: {key: k, first: 40, count: 3, repeat: 1, as_json: true}}
    - {built: {}}
    - {lose: {text: "<00039>", then: kill}}
    - {query: {index: by_n, limit: 40}, is: {rows: $filled.rows}}
    - {connect: {timeout_ms: 2000}}
    - {query: {index: by_n, r: 3}, is: {error: unavailable, maybe: false}}

- name: a lock has one holder
  policies: [cas]
  timed: true
  steps:
    - {lock: {key: l, ttl_ms: 6000, wait_ms: 0}, as: first}
    # The command line waits for longer than the time to live, so the lock must have been renewed.
    - {cli: {line: lock l --wait 7s -- true}, is: {exit: 4}}
    - {unlock: {}}
    - {get: {key: l}, is: {values: []}}
    - {cli: {line: put l somebody}}
    - {lock: {key: l, ttl_ms: 6000, wait_ms: 0}, is: {error: condition}}
    - {cli: {line: touch l --ttl 1s}}
    - {lock: {key: l, ttl_ms: 6000, wait_ms: 30000}, is: {token: {above: $first.token}}}
    - {cli: {line: put l thief}}
    - {wait_lost: {}}
    - {unlock: {}, is: {error: lock_lost}}
    - {get: {key: l}, is: {values: [thief]}}

- name: a lock whose answer is lost is held, until the cluster is gone
  policies: [cas]
  timed: true
  steps:
    - {lose: {text: the-lock, then: cut}}
    - {lock: {key: the-lock, ttl_ms: 3000, wait_ms: 0}}
    - {kill: {nodes: [0, 1, 2]}}
    - {wait_lost: {}}

- name: a watch begins now, at the start or at a cursor
  policies: [lww]
  steps:
    - {put: {key: a, value: "1"}}
    - {watch: {from_start: true}}
    - {changes: {until: {a: ["1"]}}, as: page}
    - {delete: {key: a}}
    - {put: {key: b, value: "2"}}
    - {watch: {cursor: $page.cursor}}
    - {changes: {until: {a: [], b: ["2"]}}}
    - {watch: {key: d}}
    - {put: {key: c, value: "3"}}
    - {put: {key: d, value: "4"}}
    - {changes: {until: {d: ["4"]}}}
    - {cli: {line: keyspace update KEYSPACE --no-feed}, is: {exit: 0}}
    - {cli: {line: keyspace update KEYSPACE --feed}}
    - {watch: {cursor: $page.cursor}, is: {error: gap}}

- name: a watch goes on through another node
  policies: [lww]
  steps:
    - {watch: {}}
    - {lose: {text: first-loss, then: cut}}
    - {cli: {line: put a first-loss}}
    - {changes: {until: {a: [first-loss]}}}
    - {lose: {text: second-loss, then: kill}}
    - {cli: {line: put a second-loss}}
    - {changes: {until: {a: [second-loss]}}}

- name: a watch leaves a node that stands still
  policies: [lww]
  timed: true
  steps:
    - {connect: {timeout_ms: 60000}}
    - {watch: {}}
    - {lose: {text: the-loss, then: freeze}}
    - {cli: {line: put a the-loss}}
    - {changes: {until: {a: [the-loss]}}, within: 8}

- name: a scan goes on through another node
  policies: [lww]
  heavy: true
  steps:
    - {fill: {key: k, first: 0, count: 2500, repeat: 300}, as: filled}
    - {fill: {key: k, first: 2500, count: 10, repeat: 1}}
    - {lose: {text: "<01500>", then: kill}}
    - {scan: {key: k, limit: 2500}, is: {rows: $filled.rows}}

- name: a scan leaves a node that stands still
  policies: [lww]
  timed: true
  heavy: true
  steps:
    - {fill: {key: k, first: 0, count: 1500, repeat: 300}, as: filled}
    - {connect: {timeout_ms: 60000}}
    - {lose: {text: "<01200>", then: freeze}}
    - {scan: {}, is: {rows: $filled.rows}, within: 10}

- name: a query, a batch and single requests leave a node that stands still
  policies: [cas]
  timed: true
  steps:
    - {create_index: {index: i, field: f}}
    - {put: {key: k, value: '{"f": "the-term"}'}}
    - {built: {}}
    - {connect: {timeout_ms: 60000}}
    - {lose: {text: the-term, then: freeze}}
    - {query: {index: i, eq: the-term}, is: {rows: [{key: k}]}, within: 8}
    - {heal: {}}
    - {lose: {text: in-batch, then: freeze}}
    - {batch: {items: [{op: add, key: in-batch, amount: 1}]}, is: {outcomes: [{number: 1}]}, within: 8}
    - {heal: {}}
    - {lose: {text: the-put, then: freeze}}
    - {put: {key: the-put, value: v}, within: 8}
    - {heal: {}}
    - {lose: {text: the-put, then: freeze}}
    - {get: {key: the-put}, is: {values: [v]}, within: 8}

- name: a silent node gets no requests until it answers again
  policies: [lww]
  timed: true
  steps:
    - {used: {node: 0}}
    - {freeze: {node: 0}}
    - {first_asked: {node: 0, gets: 40}, is: {times: {below: 2}}}
    - {reported: {node: 0}}
    - {first_asked: {node: 0, gets: 50, pause: 0.05}, is: {times: 0}}
    - {reported: {node: 0}, as: down}
    - {heal: {}}
    - {used: {node: 0}}
    - {reported: {node: 0, more_than: $down.times}}

- name: a node that is silent for longer than the pings gets no requests
  policies: [lww]
  long: true
  timed: true
  steps:
    - {used: {node: 0}}
    - {freeze: {node: 0}}
    - {first_asked: {node: 0, gets: 350, pause: 0.1}, is: {times: {below: 2}}}
    - {heal: {}}
    - {used: {node: 0}}

- name: one address is enough
  policies: [lww]
  steps:
    - {connect: {nodes: 1, discovery: true}}
    - {put: {key: k, value: v}}
    - {discovered: {}}
    - {kill: {nodes: [0]}}
    - {repeat: {times: 16, callers: 16, request: {op: put, key: "key:#", value: v}}}
    - {get: {key: k}, is: {values: [v]}}

- name: one address is enough under TLS
  policies: [lww]
  secure: true
  timed: true
  steps:
    - {cli: {line: user add finder --read KEYSPACE}, is: {exit: 0}, as: finder}
    - {connect: {nodes: 1, discovery: true, token: $finder.output}}
    - {discovered: {}}
    - {freeze: {node: 0}}
    - {repeat: {times: 16, callers: 16, request: {op: get, key: "key:#"}}, within: 8}

# Each message needs a little more than half of the timeout.
- name: a slow link to the only node is not a dead one
  policies: [lww]
  timed: true
  steps:
    - {text: {size: 1000000}, as: large}
    - {get: {key: k}}
    - {slow: {nodes: 1, bytes_per_second: 280000, timeout_ms: 7000}}
    - {put: {key: traced-0000, value: $large.value}}
    - {get: {key: traced-0000}, is: {values: $large.values}}
    - {sent: {key: traced-0000, at_most: 2}}

- name: a slow link to three nodes is not a dead one
  policies: [lww]
  timed: true
  steps:
    - {text: {size: 1000000}, as: large}
    - {get: {key: k}}
    - {slow: {bytes_per_second: 280000, timeout_ms: 7000}}
    - {put: {key: traced-0000, value: $large.value}}
    - {sent: {key: traced-0000, at_most: 1}}
    - {get: {key: traced-0000}, is: {values: $large.values}}
    # The client can't know beforehand that the answer is large, and Python can't see it arrive. So one hedge is allowed.
    - {sent: {key: traced-0000, at_most: 2}}

- name: a slow link outlasts the pings
  policies: [lww]
  long: true
  timed: true
  steps:
    - {text: {size: 1000000}, as: large}
    - {slow: {bytes_per_second: 40000, timeout_ms: 40000}}
    - {put: {key: traced-0000, value: $large.value}}
    - {sent: {key: traced-0000, at_most: 1}}
    - {get: {key: traced-0000}, is: {values: $large.values}}
    - {sent: {key: traced-0000, at_most: 2}}

- name: a call has its own deadline
  policies: [lww]
  timed: true
  steps:
    - {connect: {nodes: 1, timeout_ms: 300}}
    - {hold: {text: the-key, seconds: 0.7}}
    - {put: {key: the-key, value: v, timeout_ms: 30000}}
    - {hold: {text: the-key, seconds: 0.7}}
    - {get: {key: the-key, timeout_ms: 30000}, is: {values: [v]}}
    - {connect: {nodes: 1, timeout_ms: 60000}}
    - {freeze: {node: 0}}
    - {get: {key: the-key, timeout_ms: 300}, is: {error: unavailable, maybe: false}, within: 8}

- name: a keyspace is made with a feed
  policies: [lww]
  steps:
    - {ensure_keyspace: {keyspace: fed, conflicts: lww, feed: true}}
    - {watch: {keyspace: fed}}
    - {put: {keyspace: fed, key: a, value: "1"}}
    - {changes: {until: {a: ["1"]}}}

- name: events show a retry, and no value
  policies: [lww]
  steps:
    - {connect: {nodes: 1}}
    - {lose: {text: the-secret, then: cut}}
    - {put: {key: k, value: the-secret}}
    - {reported: {node: 0}}
    - {unreported: {text: the-secret}}

- name: a value may be larger than gRPC's usual limit
  policies: [lww]
  heavy: true
  steps:
    - {fill: {key: k, first: 0, count: 5, repeat: 140000}}
    - batch:
        items:
          - {op: get, key: k, sort: "00000"}
          - {op: get, key: k, sort: "00001"}
          - {op: get, key: k, sort: "00002"}
          - {op: get, key: k, sort: "00003"}
          - {op: get, key: k, sort: "00004"}
      is: {outcomes: [{}, {}, {}, {}, {}]}

- name: a write whose answer is lost takes effect once
  policies: [cas]
  steps:
    - {lose: {text: counter-a, then: cut}}
    - {add: {key: counter-a, amount: 1}, is: {number: 1}}
    - {lose: {text: the-seat, then: cut}}
    - {put: {key: the-seat, value: ada, if_absent: true}}
    - {lose: {text: the-seat, then: cut}}
    - {get_and_touch: {key: the-seat, ttl_ms: 60000}, is: {values: [ada]}}
    - {lose: {text: counter-a, then: cut}}
    - {batch: {items: [{op: add, key: counter-a, amount: 1}]}, is: {outcomes: [{number: 2}]}}
    - {lose: {text: counter-a, then: freeze}}
    - {add: {key: counter-a, amount: 1}, is: {number: 3}}
    - {get: {key: counter-a}, is: {values: ["3"]}}

- name: a put whose node dies makes one sibling
  policies: [siblings]
  steps:
    - {lose: {text: the-value, then: kill}}
    - {put: {key: k, value: the-value}}
    - {get: {key: k}, is: {values: [the-value]}}

- name: errors say whether a write may have been applied
  policies: [lww]
  timed: true
  steps:
    # The first call of a process can take seconds, for example to load classes.
    - {put: {key: k, value: v}}
    - {connect: {timeout_ms: 2000}}
    - {lose: {text: the-value, then: cut, times: 1000}}
    - {put: {key: k, value: the-value}, is: {error: unknown, maybe: true}}
    # The later attempts of this put are surely refused.
    - {lose: {text: last-words, then: kill, times: 2}}
    - {put: {key: k, value: last-words}, is: {error: unknown, maybe: true}}
    - {kill: {nodes: [0, 1, 2]}}
    - {get: {key: k}, is: {error: unavailable, maybe: false}}
    - {put: {key: k, value: v}, is: {error: unavailable, maybe: false}}

- name: a client stays in its cluster
  policies: [lww]
  timed: true
  steps:
    - {put: {keyspace: default, key: home, value: v}}
    - {connect: {timeout_ms: 3000}}
    - {get: {keyspace: default, key: home}}
    - {replace: {nodes: [0, 1]}}
    - {get: {keyspace: default, key: home}, is: {values: [v]}}
    - {repeat: {times: 8, callers: 8, request: {op: get, key: "key:#"}}}
    - {replace: {nodes: [2]}}
    - {indexes: {keyspace: default}, is: {error: unavailable}}
    - {get: {keyspace: default, key: home}, is: {error: unavailable, maybe: false}}
    - {put: {keyspace: default, key: home, value: w}, is: {error: unavailable, maybe: false}}

- name: mistakes are named
  policies: [lww]
  steps:
    - {put: {key: "", value: v}, is: {error: invalid, maybe: false, message: key}}
    - {put: {key: k, value: v, if_absent: true}, is: {error: invalid, maybe: false, message: cas}}
    - {get: {keyspace: nowhere, key: k}, is: {error: not_found, maybe: false, message: nowhere}}
    - {scan: {keyspace: nowhere}, is: {error: not_found}}
    - {watch: {keyspace: default}, is: {error: invalid, message: feed}}
    - {ensure_keyspace: {keyspace: made, conflicts: cas}}
    - {ensure_keyspace: {keyspace: made, conflicts: cas}}
    - {add: {keyspace: made, key: k, amount: 1}}
    - {connect: {endpoints: []}, is: {error: invalid}}
    - {connect: {token: secret}, is: {error: invalid, message: TLS}}

- name: logins
  policies: [lww]
  secure: true
  steps:
    - {put: {key: k, value: v}}
    - {create_index: {index: i, field: f}}
    - {built: {}}
    - {cli: {line: user add reader --read KEYSPACE}, is: {exit: 0}, as: reader}
    - {connect: {token: $reader.output}}
    - {get: {key: k}, is: {values: [v]}}
    - {put: {key: k, value: w}, is: {error: denied, maybe: false, message: write}}
    - {query: {index: i}, is: {rows: []}}
    - {drop_index: {index: i}, is: {error: denied, maybe: false, message: admin}}
    - {connect: {token: wrong}}
    - {get: {key: k}, is: {error: unauthenticated, maybe: false}}
    - {connect: {token: null}}
    - {put: {key: k, value: w}, is: {error: unauthenticated, maybe: false}}
