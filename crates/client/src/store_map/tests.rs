use super::*;

const PRODUCTION: Option<&str> = Some("http://production:9000");
const STAGING: Option<&str> = Some("http://staging:9000");

fn namespace(path: &str, uri: &str, endpoint: Option<&str>) -> Namespace {
    let properties = endpoint.map(|url| ("fs.s3a.endpoint".to_owned(), url.to_owned())).into_iter().collect();
    Namespace { path: path.to_owned(), ufs_uri: uri.to_owned(), properties, ..Namespace::default() }
}

/// Builds a map in which every namespace has an explicit freshness.
fn map_of(namespaces: &[Namespace], aliases: &[&str]) -> StoreMap {
    let map = StoreMap::default();
    let policies = namespaces.iter().map(|namespace| (namespace.path.clone(), FreshnessPolicy::Never)).collect();
    let aliases: Vec<String> = aliases.iter().map(ToString::to_string).collect();
    assert_eq!(map.replace(namespaces, &policies, &aliases), Vec::<String>::new());
    map
}

fn store_of(map: &StoreMap, uri: &str, endpoint: Option<&str>) -> Option<StoreMatch> {
    map.resolve(uri, endpoint).map(|route| route.store)
}

#[test]
fn only_a_reported_default_freshness_counts_as_the_default() {
    let has_default = |policy: Option<FreshnessPolicy>| {
        let map = StoreMap::default();
        let policies = policy.map(|policy| ("/lake".to_owned(), policy)).into_iter().collect();
        map.replace(&[namespace("/lake", "s3://bucket/", None)], &policies, &[]);
        map.resolve("s3://bucket/file", None).expect("a route").has_default_freshness
    };
    assert!(has_default(Some(FreshnessPolicy::Unset)));
    assert!(!has_default(Some(FreshnessPolicy::Strict)));
    assert!(!has_default(Some(FreshnessPolicy::Never)));
    assert!(!has_default(None));
}

#[test]
fn the_longest_prefix_of_whole_names_wins() {
    let namespaces = [namespace("/", "s3://bucket/", None), namespace("/sales", "s3://bucket/tables/sales", None)];
    let map = map_of(&namespaces, &["ofs://host/k=v/=/sales/"]);
    let path = |uri: &str| map.resolve(uri, None).map(|route| route.path);
    for (uri, expected) in [
        ("s3n://bucket/tables/sales/file", "/sales/file"),
        ("S3A://bucket/tables/sales/k=a%3Ab", "/sales/k=a%3Ab"),
        ("s3://bucket/tables/sales2", "/tables/sales2"),
        ("s3a://bucket/", "/"),
        ("ofs://host/k=v/file", "/sales/file"),
    ] {
        assert_eq!(path(uri).as_deref(), Some(expected), "{uri}");
    }
    for uri in ["s3://bucket/sales/f", "s3://bucket2/f", "cosn://bucket/f", "s3://bucket//f", "s3://bucket/a/../f"] {
        assert_eq!(path(uri), None, "{uri}");
    }
    assert_eq!(Vec::from_iter(map.roots_in("s3a://bucket/", None).into_keys()), ["", "/tables/sales"]);
    assert_eq!(map.roots_in("s3a://bucket/tables", None)["/sales"].namespace, "sales");
    assert!(map.roots_in("s3a://bucket/tab", None).is_empty());
}

#[test]
fn a_job_at_another_endpoint_is_routed_but_not_trusted() {
    let map = map_of(&[namespace("/lake", "s3://lake", PRODUCTION)], &[]);
    assert!(map.resolve("s3://lake/f", PRODUCTION).unwrap().is_trusted());
    // A replica has the same ETags and times.
    map.confirm(0, STAGING);
    let route = map.resolve("s3://lake/f", STAGING).unwrap();
    assert_eq!(route.path, "/lake/f");
    assert!(!route.is_trusted());
}

#[test]
fn the_namespace_at_the_jobs_endpoint_wins_over_a_longer_prefix() {
    let namespaces = [namespace("/staging", "s3://lake", STAGING), namespace("/lake", "s3://lake/t", PRODUCTION)];
    let map = map_of(&namespaces, &[]);
    assert_eq!(map.resolve("s3://lake/t/f", STAGING).unwrap().path, "/staging/t/f");
    assert_eq!(map.resolve("s3://lake/t/f", PRODUCTION).unwrap().path, "/lake/f");
}

#[test]
fn an_alias_counts_as_the_same_store() {
    let map = map_of(&[namespace("/lake", "s3://lake", PRODUCTION)], &["s3a://lake=/lake"]);
    assert!(map.resolve("s3://lake/f", STAGING).unwrap().is_trusted());
    assert_eq!(map.replace(&[], &BTreeMap::new(), &["malformed".to_owned()]).len(), 1);
}

#[test]
fn an_unknown_endpoint_is_trusted_once_it_is_confirmed() {
    let map = map_of(&[namespace("/lake", "s3://lake", None)], &[]);
    assert_eq!(store_of(&map, "s3://lake/f", PRODUCTION), Some(StoreMatch::Unknown));
    map.confirm(0, PRODUCTION);
    assert_eq!(store_of(&map, "s3://lake/f", PRODUCTION), Some(StoreMatch::Same));
    assert_eq!(store_of(&map, "s3://lake/f", STAGING), Some(StoreMatch::Unknown));
}

#[test]
fn an_s3_client_reaches_a_cos_bucket_at_its_providers_endpoint() {
    let map = map_of(&[namespace("/lake", "cosn://lake-125", None)], &[]);
    assert_eq!(store_of(&map, "s3://lake-125/f", Some("cos.ap-beijing.myqcloud.com")), Some(StoreMatch::Same));
    assert_eq!(store_of(&map, "s3://lake-125/f", STAGING), Some(StoreMatch::Different));
}

#[test]
fn a_job_at_a_load_balancer_of_amazon_does_not_get_the_bytes_of_amazon_s3() {
    let map = map_of(&[namespace("/lake", "s3://lake", Some("https://s3.amazonaws.com"))], &[]);
    assert_eq!(store_of(&map, "s3://lake/f", Some("s3.eu-west-1.amazonaws.com")), Some(StoreMatch::Same));
    let balancer = Some("https://s3-front-123.us-east-1.elb.amazonaws.com");
    assert_eq!(store_of(&map, "s3://lake/f", balancer), Some(StoreMatch::Different));
}

#[test]
fn only_spellings_of_one_endpoint_are_equal() {
    let groups: [&[&str]; 9] = [
        &[
            "s3.amazonaws.com",
            "https://s3.dualstack.eu-west-1.amazonaws.com/",
            "bucket.vpce-1.s3.us-east-1.vpce.amazonaws.com",
        ],
        &["s3.cn-north-1.amazonaws.com.cn"],
        &["ec2-1.compute.amazonaws.com"],
        &["cos.ap-beijing.myqcloud.com", "cos-internal.ap-beijing.tencentcos.cn"],
        &["oss-cn-hangzhou.aliyuncs.com", "https://oss-cn-hangzhou-internal.aliyuncs.com:443"],
        &["cn-hangzhou.oss-dls.aliyuncs.com"],
        &["http://LOCALHOST:9000/", "127.0.0.1:9000"],
        &["http://localhost", "127.0.0.1:80"],
        &["http://localhost/tenant"],
    ];
    let mut seen = HashSet::new();
    for group in groups {
        let endpoints: HashSet<Endpoint> = group.iter().copied().map(Endpoint::parse).collect();
        assert_eq!(endpoints.len(), 1, "{group:?}");
        assert!(seen.is_disjoint(&endpoints), "{group:?}");
        seen.extend(endpoints);
    }
}
