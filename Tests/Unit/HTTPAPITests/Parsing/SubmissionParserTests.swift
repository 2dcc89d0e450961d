import ApusAPIModel
import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusHTTPAPI

/// Parses a submission and returns either its spec or its validation errors.
private func parse(_ body: String) throws -> (spec: TaskSpec?, errors: [ProblemDocument.Item]) {
    var parser = JSONPullParser(Array(body.utf8))
    let outcome = try SubmissionParser.parse(&parser, now: Samples.time)
    try parser.requireEndOfInput()
    switch outcome {
    case .spec(let spec): return (spec, [])
    case .invalid(let errors): return (nil, errors)
    }
}

/// Parses a submission that has a task type and the given additional members.
private func parse(member: String) throws -> (spec: TaskSpec?, errors: [ProblemDocument.Item]) {
    try parse(#"{"task_type":"t",\#(member)}"#)
}

/// Returns the default spec, modified by `change`.
private func expectedSpec(_ change: (inout TaskSpec) -> Void) -> TaskSpec {
    var spec = TaskSpec(type: "t")
    change(&spec)
    return spec
}

@Suite struct SubmissionParserTests {
    /// The digest ignores field order, whitespace between fields and the idempotency key itself. Any other difference
    /// changes the digest.
    @Test func idempotencyDigestDependsOnlyOnFieldValues() throws {
        func body(_ json: String) throws -> BodyDigest? { try parse(json).spec?.idempotency?.body }
        let sent = #""payload":{"a":1},"run_at":"2026-12-31T23:59:59Z""#
        let first = try #require(try body(#"{"task_type":"t","idempotency_key":"k",\#(sent)}"#))
        let again =
            #"{ "run_at" : "2026-12-31T23:59:59Z" , "payload" : {"a":1},"name":"t","idempotency_key":"l","queue":null}"#
        #expect(try body(again) == first)
        for other in [
            #"{"task_type":"u","idempotency_key":"k",\#(sent)}"#,
            #"{"task_type":"t","idempotency_key":"k","payload":{"a":2},"run_at":"2026-12-31T23:59:59Z"}"#,
            #"{"task_type":"t","idempotency_key":"k","payload":{"a":1},"run_at":"2026-12-31T23:59:58Z"}"#,
            #"{"task_type":"t","idempotency_key":"k","payload":{"a":1}}"#,
        ] {
            let digest = try #require(try body(other), "\(other)")
            #expect(digest != first, "\(other)")
        }
        let keys = #""idempotency_key":"k","idempotency_window":1.5,"ordering_key":"o""#
        let keyed = try #require(try parse(member: keys).spec)
        #expect(keyed.idempotency?.key == "k" && keyed.idempotency?.window == 1500 && keyed.orderingKey == "o")
        #expect(try parse(member: #""idempotency_key":"k""#).spec?.idempotency?.window == 86_400_000)
    }

    /// The original request may have been accepted before it expired, and only the key's home can determine that.
    @Test func expiredRequestIsAllowedWithAnIdempotencyKey() throws {
        let late = #""expires_at":"2027-01-15T08:00:00Z""#
        #expect(try parse(member: late).errors.map(\.pointer) == ["/expires_at"])
        let spec = try #require(try parse(member: late + #","idempotency_key":"k""#).spec)
        #expect(spec.expiry == 0)
    }

    @Test func taskTypeAloneIsAValidSubmission() throws {
        #expect(try parse(#"{"task_type":"t"}"#).spec == TaskSpec(type: "t"))
    }

    @Test(arguments: [
        (
            #""queue":null,"priority":null,"timeout":null,"retry":null,"metadata":null,"run_at":null,"delay":null"#,
            expectedSpec { _ in }
        ),
        (
            #""idempotency_key":null,"ordering_key":null,"depends_on":null,"callback_url":null,"fairness_key":null"#,
            expectedSpec { _ in }
        ),
        (#""payload":null"#, expectedSpec { $0.payload = Array("null".utf8) }),
        (
            #""payload" : {"a" :  [1.0,"\u0041"]} "#,
            expectedSpec { $0.payload = Array(#"{"a" :  [1.0,"\u0041"]}"#.utf8) }
        ),
        (#""data":"x""#, expectedSpec { $0.payload = Array(#""x""#.utf8) }),
        (#""priority":1"#, expectedSpec { $0.priority = .init(1) ?? .normal }),
        (#""priority":10"#, expectedSpec { $0.priority = .critical }),
        (#""priority":8.0"#, expectedSpec { $0.priority = .high }),
        (#""priority":"low""#, expectedSpec { $0.priority = .low }),
        (#""priority":"normal""#, expectedSpec { $0.priority = .normal }),
        (#""priority":"high""#, expectedSpec { $0.priority = .high }),
        (#""priority":"critical""#, expectedSpec { $0.priority = .critical }),
        (#""queue":"a""#, expectedSpec { $0.queue = "a" }),
        (#""queue":"0.mail_x-1""#, expectedSpec { $0.queue = "0.mail_x-1" }),
        (#""max_retries":0"#, expectedSpec { $0.retry.maxRetries = 0 }),
        (#""max_retries":100"#, expectedSpec { $0.retry.maxRetries = 100 }),
        (#""retry":{}"#, expectedSpec { _ in }),
        (
            #""retry":{"backoff":"linear","base":0.5,"max":60,"jitter":0}"#,
            expectedSpec {
                $0.retry = RetryPolicy(backoff: .linear, base: 500, maximum: 60_000, jitter: 0)
            }
        ),
        (
            #""retry":{"backoff":"none","base":0,"max":2592000,"jitter":1}"#,
            expectedSpec {
                $0.retry = RetryPolicy(backoff: .none, base: 0, maximum: 2_592_000_000, jitter: 1000)
            }
        ),
        (#""timeout":0.001"#, expectedSpec { $0.timeout = 1 }),
        (#""timeout":86400"#, expectedSpec { $0.timeout = 86_400_000 }),
        (#""timeout":1.2345"#, expectedSpec { $0.timeout = 1235 }),
        (#""timeout":2e1"#, expectedSpec { $0.timeout = 20_000 }),
        (#""delay":0"#, expectedSpec { _ in }), (#""delay":-0.0"#, expectedSpec { _ in }),
        (#""delay":1.5"#, expectedSpec { $0.delay = 1500 }),
        (#""delay":31536000"#, expectedSpec { $0.delay = 31_536_000_000 }),
        (#""run_at":"2027-01-15T08:00:10Z""#, expectedSpec { $0.delay = 10_000 }),
        (#""run_at":"2027-01-15T10:00:00.5+02:00""#, expectedSpec { $0.delay = 500 }),
        (#""run_at":"2001-01-01T00:00:00Z""#, expectedSpec { $0.delay = 0 }),
        (#""expires_in":60"#, expectedSpec { $0.expiry = 60_000 }),
        (#""expires_at":"2027-01-15t08:01:00z""#, expectedSpec { $0.expiry = 60_000 }),
        (#""delivery":"at_most_once""#, expectedSpec { $0.delivery = .atMostOnce }),
        (#""delivery":"at_least_once""#, expectedSpec { $0.delivery = .atLeastOnce }),
        (#""result_ttl":31536000"#, expectedSpec { $0.resultTTL = 31_536_000_000 }),
        (
            #""metadata":{"b":"2","a":"é"}"#,
            expectedSpec { $0.metadata = [.init(key: "a", value: "é"), .init(key: "b", value: "2")] }
        ),
    ])
    func validFieldsAreParsed(member: String, spec: TaskSpec) throws {
        let result = try parse(member: member)
        #expect(result.errors == [])
        #expect(result.spec == spec)
    }

    @Test(arguments: [
        (#""priority":0"#, "/priority", "must be an integer from 1 to 10, got 0"),
        (#""priority":11"#, "/priority", "must be an integer from 1 to 10, got 11"),
        (#""priority":5.5"#, "/priority", "must be an integer from 1 to 10, got 5.5"),
        (#""priority":1e999"#, "/priority", "must be an integer from 1 to 10, got a number that is too large"),
        (#""priority":-1e999"#, "/priority", "must be an integer from 1 to 10, got a number that is too large"),
        (#""priority":"urgent""#, "/priority", #"must be one of "low", "normal", "high", "critical", got "urgent""#),
        (#""priority":true"#, "/priority", "must be an integer from 1 to 10, got a boolean"),
        (#""queue":"""#, "/queue", #"\#(nameRule), got """#),
        (#""queue":"Mail""#, "/queue", #"\#(nameRule), got "Mail""#),
        (#""queue":7"#, "/queue", "must be a string, got a number"),
        (#""max_retries":101"#, "/max_retries", "must be an integer from 0 to 100, got 101"),
        (#""max_retries":-1"#, "/max_retries", "must be an integer from 0 to 100, got -1"),
        (#""max_retries":"3""#, "/max_retries", "must be an integer from 0 to 100, got a string"),
        (#""retry":3"#, "/retry", "must be an object, got a number"),
        (
            #""retry":{"backoff":"cubic"}"#, "/retry/backoff",
            #"must be one of "exponential", "linear", "fixed", "none", got "cubic""#
        ),
        (#""retry":{"base":-1}"#, "/retry/base", "must be from 0 to 2592000 seconds, got -1"),
        (#""retry":{"max":2592001}"#, "/retry/max", "must be from 0 to 2592000 seconds, got 2592001"),
        (#""retry":{"jitter":1.01}"#, "/retry/jitter", "must be a number from 0 to 1, got 1.01"),
        (#""retry":{"jiter":1}"#, "/retry/jiter", #"is not a known field; did you mean "jitter"?"#),
        (#""retry":{"base":1,"base":1}"#, "/retry/base", "must not appear more than once"),
        (#""timeout":0"#, "/timeout", "must be from 0.001 to 86400 seconds, got 0"),
        (#""timeout":86400.1"#, "/timeout", "must be from 0.001 to 86400 seconds, got 86400.1"),
        (#""timeout":1e308"#, "/timeout", "must be from 0.001 to 86400 seconds, got 1e+308"),
        (#""timeout":"10""#, "/timeout", "must be a number of seconds, got a string"),
        (#""delay":-0.1"#, "/delay", "must be from 0 to 31536000 seconds, got -0.1"),
        (#""delay":31536000.1"#, "/delay", "must be from 0 to 31536000 seconds, got 31536000.1"),
        (
            #""run_at":"tomorrow""#, "/run_at",
            #"must be an RFC 3339 timestamp such as "2030-01-31T23:59:59Z", got "tomorrow""#
        ),
        (
            #""run_at":1"#, "/run_at",
            #"must be an RFC 3339 timestamp such as "2030-01-31T23:59:59Z", got a number"#
        ),
        (#""run_at":"2028-01-15T08:00:01Z""#, "/run_at", "must be at most 31536000 seconds in the future"),
        (#""delay":1,"run_at":"2027-01-15T08:00:10Z""#, "/run_at", #"cannot be combined with "delay""#),
        (#""expires_in":0"#, "/expires_in", "must be from 0.001 to 31536000 seconds, got 0"),
        (#""expires_in":5,"delay":5"#, "/expires_in", "must be later than the task's start time"),
        (
            #""expires_at":"2027-01-15T08:00:00Z""#, "/expires_at",
            "must be in the future; the current time is 2027-01-15T08:00:00.000Z"
        ),
        (#""expires_at":"2029-01-15T08:00:00Z""#, "/expires_at", "must be at most 31536000 seconds in the future"),
        (
            #""expires_in":5,"expires_at":"2027-01-15T09:00:00Z""#, "/expires_at",
            #"cannot be combined with "expires_in""#
        ),
        (
            #""delivery":"exactly_once""#, "/delivery",
            #"must be one of "at_least_once", "at_most_once", got "exactly_once""#
        ),
        (#""result_ttl":0"#, "/result_ttl", "must be from 0.001 to 31536000 seconds, got 0"),
        (#""metadata":[]"#, "/metadata", "must be an object, got an array"),
        (#""metadata":{"a":1}"#, "/metadata/a", "must be a string, got a number"),
        (#""metadata":{"a":null}"#, "/metadata/a", "must be a string, got null"),
        (#""metadata":{"":"x"}"#, "/metadata/", "must have a key of 1 to 64 bytes, got 0"),
        (#""metadata":{"a":"x","\u0061":"y"}"#, "/metadata/a", "must not appear more than once"),
        (#""priorty":1"#, "/priorty", #"is not a known field; did you mean "priority"?"#),
        (#""zzzzzzzz":1"#, "/zzzzzzzz", "is not a known field"),
        (#""a/b~c":1"#, "/a~1b~0c", "is not a known field"),
        (#""queue":"a","queue":"a""#, "/queue", "must not appear more than once"),
        (#""queue":"a","\u0071ueue":"a""#, "/queue", "must not appear more than once"),
        (#""name":"t""#, "/name", #"is an alias of "task_type"; set only one of them"#),
        (#""payload":1,"data":1"#, "/data", #"is an alias of "payload"; set only one of them"#),
        (#""idempotency_key":"""#, "/idempotency_key", "must be 1 to 255 bytes long, got 0"),
        (#""ordering_key":5"#, "/ordering_key", "must be a string, got a number"),
        (
            #""idempotency_window":5"#, "/idempotency_window",
            "requires idempotency_key or an Idempotency-Key header"
        ),
        (
            #""idempotency_key":"k","idempotency_window":0"#, "/idempotency_window",
            "must be from 0.001 to 31536000 seconds, got 0"
        ),
        (#""fairness_key":"""#, "/fairness_key", "must be 1 to 255 bytes long, got 0"),
        (#""depends_on":"x""#, "/depends_on", "must be an array of task IDs, got a string"),
        (#""depends_on":[1]"#, "/depends_on/0", "must be a task ID, got a number"),
        (#""depends_on":[null]"#, "/depends_on/0", "must be a task ID, got null"),
        (#""depends_on":["x"]"#, "/depends_on/0", #"must be a task ID (a UUID), got "x""#),
        (
            #""depends_on":["01900000-0000-7000-8000-000000000001","01900000-0000-7000-8000-000000000001"]"#,
            "/depends_on/1", "must not appear more than once"
        ),
        (
            #""on_dependency_failure":"run""#, "/on_dependency_failure",
            #"requires at least one task in "depends_on""#
        ),
        (
            #""depends_on":["01900000-0000-7000-8000-000000000001"],"on_dependency_failure":"x""#,
            "/on_dependency_failure", #"must be one of "fail", "run", "cancel", got "x""#
        ),
        (
            #""callback_url":"ftp://x""#, "/callback_url",
            "must start with http:// or https://, got \"ftp://x\""
        ),
        (#""callback_url":7"#, "/callback_url", "must be a URL such as \"https://example.com/done\", got a number"),
    ])
    func invalidFieldsReportPointerAndDetail(member: String, pointer: String, detail: String) throws {
        let result = try parse(member: member)
        #expect(result.spec == nil)
        #expect(result.errors == [.init(pointer: pointer, detail: detail)])
    }

    @Test(arguments: [
        ("{}", "/task_type", "is required"), (#"{"type":null}"#, "/task_type", "is required"),
        (#"{"name":""}"#, "/name", #"must be 1 to 63 bytes long, without control characters, got """#),
        (#"{"type":"a\tb"}"#, "/type", "must be 1 to 63 bytes long, without control characters, got \"a\tb\""),
        (#"{"task_type":1}"#, "/task_type", "must be a string, got a number"),
        ("[]", "", #"must be an object with "task_type", got an array"#),
    ])
    func theTypeIsRequired(body: String, pointer: String, detail: String) throws {
        #expect(try parse(body).errors == [.init(pointer: pointer, detail: detail)])
    }

    @Test func namesAreAcceptedUpToTheLengthLimit() throws {
        let longest = String(repeating: "a", count: Limits.nameBytes)
        #expect(try parse(#"{"type":"\#(longest)","queue":"\#(longest)"}"#).spec?.queue == longest)
        #expect(
            try parse(#"{"type":"\#(longest)a","queue":"\#(longest)a"}"#).errors.map(\.pointer) == ["/type", "/queue"])
    }

    @Test func payloadIsAcceptedUpToTheSizeLimit() throws {
        let text = String(repeating: "x", count: Limits.payloadBytes - 2)
        #expect(try parse(member: "\"payload\":\"\(text)\"").spec?.payload.count == Limits.payloadBytes)
        let error = try parse(member: "\"payload\":\"\(text)x\"").errors.first
        #expect(error == .init(pointer: "/payload", detail: "must be at most 1048576 bytes, got 1048577"))
    }

    @Test func metadataIsBounded() throws {
        func entries(_ count: Int) -> String { (0..<count).map { "\"k\($0)\":\"v\"" }.joined(separator: ",") }
        #expect(try parse(member: "\"metadata\":{\(entries(16))}").spec?.metadata.count == 16)
        #expect(try parse(member: "\"metadata\":{\(entries(5000))}").errors.map(\.pointer) == ["/metadata"])
        let (key, value) = (String(repeating: "k", count: 64), String(repeating: "v", count: 512))
        #expect(try parse(member: "\"metadata\":{\"\(key)\":\"\(value)\"}").spec?.metadata.first?.value == value)
        #expect(try parse(member: "\"metadata\":{\"\(key)k\":\"v\"}").errors.count == 1)
        #expect(try parse(member: "\"metadata\":{\"k\":\"\(value)v\"}").errors.count == 1)
    }

    @Test func allErrorsAreReportedUpToALimit() throws {
        let result = try parse(#"{"priority":0,"queue":"A","timeout":"x","foo":[{"a":1}],"max_retries":-1}"#)
        #expect(
            result.errors.map(\.pointer) == ["/priority", "/queue", "/timeout", "/foo", "/max_retries", "/task_type"])
        let many = (0..<1000).map { "\"zz\($0)\":0" }.joined(separator: ",")
        #expect(try parse("{\(many)}").errors.count == APILimits.reportedErrors)
    }

    @Test func dependenciesAreParsed() throws {
        let ids = (0..<101).map { TaskID(high: 0x0190_0000_0000_7000, low: 1 << 63 | $0) }
        func list(_ count: Int) -> String { ids.prefix(count).map { "\"\($0)\"" }.joined(separator: ",") }
        let spec = try parse(member: "\"depends_on\":[\(list(100))],\"on_dependency_failure\":\"cancel\"").spec
        #expect(spec?.dependencies == TaskDependencies(parents: Array(ids.prefix(100)), onFailure: .cancel))
        #expect(try parse(member: "\"depends_on\":[]").spec?.dependencies == TaskDependencies.none)
        let errors = try parse(member: "\"depends_on\":[\(list(101))]").errors
        #expect(errors == [.init(pointer: "/depends_on", detail: "must list at most 100 tasks")])
    }

    @Test func everyFieldAliasIsRecognized() {
        for field in TaskField.allCases {
            for name in field.names { #expect(TaskField(name) == field) }
        }
    }
}
