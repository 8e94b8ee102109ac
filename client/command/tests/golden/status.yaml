cluster: prod
answered_by: 1
healthy: true
problems: []
raft_leader: 2
raft_term: 4
nodes:
- id: 1
  region: us-east
  address: 10.0.1.5:7400
  state: follower
  heard_ms_ago: 10
- id: 2
  region: us-west
  address: 10.0.2.5:7400
  state: leader
  heard_ms_ago: 20
- id: 3
  region: eu-west
  address: 10.0.3.5:7400
  state: follower
  heard_ms_ago: 30
groups:
- name: orders
  revision: 42
  epoch: 7
  primary: orders-us-east
  primary_since_epoch: 7
  succession:
  - orders-us-west
  electorate:
  - 1
  - 2
  - 3
  desired_electorate: null
  ttl_ms: 250
  suspicion_ms: 400
  mode: async
  policy: block
  max_promotion_lag_bytes: 16777216
  first: null
  instance_names:
  - orders-eu-west
  - orders-us-east
  - orders-us-west
  system_id: '7301234567890123456'
  decided_epoch: 7
  decided_primary: orders-us-east
  writes: work
  leased: true
  promised_by:
  - 1
  - 2
  - 3
  forecast:
    heir: orders-us-west
    outage_ms: 520
    lost_bytes: 0
    waits_for_another: false
    words: ''
  troubles: []
  instances:
  - name: orders-us-east
    region: us-east
    address: 10.0.1.7:5432
    role: primary
    streaming: false
    position:
      timeline: 3
      received: 1/6B374D84
      flushed: 1/6B374D84
      replayed: 1/6B374D84
    lag_bytes: 0
    heard_ms_ago: 20
    fences:
    - gate
    - agent
    place_in_succession: null
    why_not: null
    trouble: null
    progress: null
    pending_restart: []
    receives_through: null
    tags:
      no_promote: false
      priority: 0
      no_load_balance: false
      replicate_from: null
  - name: orders-us-west
    region: us-west
    address: 10.0.1.7:5432
    role: standby
    streaming: true
    position:
      timeline: 3
      received: 1/6B374D84
      flushed: 1/6B374D84
      replayed: 1/6B374D84
    lag_bytes: 0
    heard_ms_ago: 20
    fences:
    - gate
    - agent
    place_in_succession: 1
    why_not: null
    trouble: null
    progress: null
    pending_restart: []
    receives_through: null
    tags:
      no_promote: false
      priority: 0
      no_load_balance: false
      replicate_from: null
  - name: orders-eu-west
    region: eu-west
    address: 10.0.1.7:5432
    role: standby
    streaming: true
    position:
      timeline: 3
      received: 1/69F74D84
      flushed: 1/69F74D84
      replayed: 1/69F74D84
    lag_bytes: 20971520
    heard_ms_ago: 20
    fences:
    - gate
    - agent
    place_in_succession: null
    why_not: lags 20 MiB, more than 16 MiB
    trouble: null
    progress: null
    pending_restart: []
    receives_through: null
    tags:
      no_promote: false
      priority: 0
      no_load_balance: false
      replicate_from: null
