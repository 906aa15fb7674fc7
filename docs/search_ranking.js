// Ranking for the manual's search. site_hooks.py appends this file to the theme's search worker.
//
// The theme treats every word as a prefix, which bypasses lunr's stemmer, and ignores the length of
// a section. It also reads the dashes of an option as operators. None of that is configurable, so
// this file scores the same index with BM25, and prefers sections that contain all words.
(() => {
  // Each line has words from other tools or from everyday use, and then the manual's words for them.
  const SYNONYMS = `
    acl rbac: role permission
    agent daemon: supervisor
    alloc allocation task: service process
    accessory: database
    airgap airgapped: offline
    app: application project
    artifact: package source
    auth login: authentication token password
    cancel: abort
    cert: certificate
    change: set
    clean cleanup delete destroy gc garbage prune purge uninstall: remove delete cleanup
    cluster: ring
    config: configuration
    container: image service
    cron periodic batch: job scheduled
    datacenter dc: zone
    db: database
    deploy deployment: deploy deployment rollout
    destination: environment
    dir folder: directory
    disable: off
    docker: image container dockerfile
    env: environment variable
    expose: publish
    grep: search
    healthcheck liveness: health
    iterate: loop
    kill: stop
    machine node server: host
    laptop: local
    math: arithmetic
    max: maximum limit
    multiple: several
    mysql: mariadb
    oom ram: memory
    overcommit oversubscription: oversubscribe
    postgres: postgresql
    prestart: init
    redeploy rerun: retry again
    remove: delete
    replica: instance
    revert undo: rollback revert undo
    show view print: show view list
    sidecar: worker
    ssl tls: https tls certificate
    startup: start
    tail: follow
    timeout: deadline
    timezone: zone
    var: variable
    version: release
  `;
  const SYNONYM_WEIGHT = 0.7;
  const PREFIX_WEIGHT = 0.3;
  const SATURATION = 2; // k1 in BM25
  const LENGTH_PENALTY = 0.4; // b in BM25
  const PAGE_TITLE_COUNT = 0.7; // A word in a page's title also counts for the page's sections.
  const PHRASE_BONUS = 0.3;
  const LINK_LIST_WEIGHT = 0.5;
  const INTRODUCTION_WEIGHT = 0.4; // The theme multiplies the score of a page's first section by 2.5.

  const stem = (word) => lunr.stemmer(new lunr.Token(word)).toString();
  const splitWords = (text) => [...new Set(text.toLowerCase().match(/[a-z0-9]+(\.\d+)*/g))];
  const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);

  const synonyms = new Map();
  for (const line of SYNONYMS.trim().split("\n")) {
    const [words, replacements] = line.split(":").map((text) => splitWords(text).map(stem));
    for (const word of words) synonyms.set(word, replacements);
  }

  /** Return the terms of the index that can stand for a word, each with its weight. */
  function expandWord(word, stems) {
    const wordStem = stem(word);
    const weights = new Map();
    for (const [term, termStem] of stems) {
      if (termStem === wordStem) weights.set(term, 1);
      else if (synonyms.get(wordStem)?.includes(termStem)) weights.set(term, SYNONYM_WEIGHT);
      else if (term.startsWith(word)) weights.set(term, PREFIX_WEIGHT);
    }
    return weights;
  }

  /** Return the weighted count and the positions of the terms, for each section that has any. */
  function findMatches(weights, builder) {
    const matches = new Map();
    for (const [term, weight] of weights) {
      for (const [field, { boost }] of Object.entries(builder._fields)) {
        for (const [ref, metadata] of Object.entries(builder.invertedIndex[term][field])) {
          const length = builder.fieldLengths[`${field}/${ref}`] / builder.averageFieldLength[field];
          const dilution = 1 + LENGTH_PENALTY * (length - 1);
          const match = matches.get(ref) ?? { count: 0, weight: 0, title: [], text: [], tags: [] };
          match.count += (weight * boost * metadata.position.length) / dilution;
          match.weight = Math.max(match.weight, weight);
          match[field].push(...metadata.position);
          matches.set(ref, match);
        }
      }
    }
    return matches;
  }

  /** Return whether two matches in one section have at most one word between them. */
  function areAdjacent(first, second) {
    return ["title", "text"].some((field) =>
      first[field].some((left) => second[field].some((right) => Math.abs(left - right) <= 2)),
    );
  }

  /** Return a section's result in the form that the theme expects from lunr. */
  function scoreSection(ref, keywords, builder) {
    const [page] = ref.split("#");
    const metadata = {};
    const highlighted = { title: new Set(), text: new Set() };
    let score = 0;
    let coverage = 0;
    let previous;
    for (const { word, matches, rarity } of keywords) {
      const match = matches.get(ref);
      const isInPageTitle = matches.get(page)?.title.length > 0;
      const count = (match?.count ?? 0) + (isInPageTitle ? PAGE_TITLE_COUNT : 0);
      if (count) {
        const bonus = previous && match && areAdjacent(previous, match) ? PHRASE_BONUS : 0;
        const { weight } = match ?? matches.get(page);
        score += rarity * Math.sqrt(weight) * (count / (count + SATURATION) + bonus);
        coverage += rarity;
        metadata[word] = {};
        // The theme repeats a word in the excerpt if two keywords report its position.
        for (const [field, seen] of Object.entries(highlighted)) {
          const position = (match?.[field] ?? []).filter((place) => !seen.has(place));
          position.forEach((place) => seen.add(place));
          metadata[word][field] = { position };
        }
      }
      previous = match;
    }
    score *= coverage / sum(keywords.map(({ rarity }) => rarity));
    score *= builder._documents[ref].boost ?? 1;
    if (/#(next-steps|further-reading)$/.test(ref)) score *= LINK_LIST_WEIGHT;
    if (ref === page) score *= INTRODUCTION_WEIGHT;
    return { ref, score, matchData: { metadata } };
  }

  function search(query, builder, stems) {
    const words = splitWords(query);
    const significantWords = words.filter(lunr.stopWordFilter);
    const keywords = (significantWords.length ? significantWords : words).map((word) => {
      const matches = findMatches(expandWord(word, stems), builder);
      const frequency = sum([...matches.values()].map(({ weight }) => weight ** 2));
      const rarity = Math.log(1 + builder.documentCount / (frequency + 1));
      return { word, matches, rarity };
    });
    const refs = new Set(keywords.flatMap(({ matches }) => [...matches.keys()]));
    return [...refs].map((ref) => scoreSection(ref, keywords, builder));
  }

  const { build } = lunr.Builder.prototype;
  lunr.Builder.prototype.build = function () {
    const index = build.call(this);
    const stems = Object.keys(this.invertedIndex).map((term) => [term, stem(term)]);
    index.search = (query) => search(query, this, stems);
    return index;
  };

  // The theme parses the query itself to show the missing words, and "--force" is a syntax error.
  const { parse } = lunr.QueryParser.prototype;
  lunr.QueryParser.prototype.parse = function () {
    this.lexer = new lunr.QueryLexer(splitWords(this.lexer.str).join(" "));
    return parse.call(this);
  };
})();
