//! Observes the verbs and options in clap's tree of the command line, hidden ones too.

use clap::{Arg, ArgAction, Command};

use super::{Facts, assert_still_offered};

/// A positional argument is known by its place, because scripts never write its name.
fn name_of(argument: &Arg) -> String {
    match (argument.get_index(), argument.get_long()) {
        (Some(index), _) => format!("<{index}>"),
        (None, Some(long)) => format!("--{long}"),
        (None, None) => format!("-{}", argument.get_short().expect("an option has a name")),
    }
}

fn properties(argument: &Arg) -> Vec<String> {
    let mut all = vec![match argument.get_num_args().expect("the command is built") {
        values if !values.takes_values() => "takes no value".to_owned(),
        values => format!("takes {values} value"),
    }];
    let shorts = argument.get_short().into_iter().chain(argument.get_all_short_aliases().unwrap_or_default());
    all.extend(shorts.map(|short| format!("short -{short}")));
    all.extend(argument.get_all_aliases().unwrap_or_default().iter().map(|alias| format!("alias --{alias}")));
    all.extend(argument.get_env().map(|name| format!("variable {}", name.display())));
    all.extend(argument.get_value_delimiter().map(|delimiter| format!("delimiter {delimiter:?}")));
    let abilities = [
        (argument.is_global_set(), "is global"),
        (matches!(argument.get_action(), ArgAction::Append), "can be repeated"),
        (argument.is_ignore_case_set(), "ignores case"),
        (argument.is_allow_negative_numbers_set(), "takes negative numbers"),
    ];
    all.extend(abilities.iter().filter(|(has, _)| *has).map(|(_, ability)| (*ability).to_owned()));
    if argument.get_action().takes_values() {
        for value in argument.get_possible_values() {
            all.extend(value.get_name_and_aliases().map(|name| format!("value {name}")));
        }
        all.extend(argument.get_default_values().iter().map(|value| format!("default {value:?}")));
        // Where a verb must know whether an option was given, only the help has the default. One of several words is an
        // explanation, which may be worded anew.
        let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
        let default = help.split_once("[default: ").and_then(|(_, rest)| rest.split(']').next());
        all.extend(default.filter(|value| !value.contains(' ')).map(|value| format!("default {value:?}")));
    }
    all
}

fn add_verb(facts: &mut Facts, path: &str, verb: &Command, parent: Option<&Command>) {
    let required = verb.get_arguments().filter(|argument| argument.is_required_set()).map(name_of);
    let mut required: Vec<String> = required.collect();
    required.sort();
    required.extend(verb.is_subcommand_required_set().then(|| "a verb".to_owned()));
    facts.insert(format!("{path}: requires [{}]", required.join(", ")));
    facts.extend(verb.get_all_aliases().map(|alias| format!("{path}: alias {alias}")));
    let is_inherited = |argument: &Arg| {
        let mut of_parent = parent.into_iter().flat_map(Command::get_arguments);
        let is_same = |other: &Arg| other.get_long() == argument.get_long();
        of_parent.any(|other| is_same(other) && (other.is_global_set() || other.get_id() == "help"))
    };
    for argument in verb.get_arguments().filter(|argument| !is_inherited(argument)) {
        let name = name_of(argument);
        facts.extend(properties(argument).iter().map(|property| format!("{path} {name}: {property}")));
    }
    // The verbs below `help` repeat the whole tree.
    for below in verb.get_subcommands().filter(|_| verb.get_name() != "help") {
        // Only `lock` of the same binary calls this verb.
        if below.get_name() != "lock-child" {
            add_verb(facts, &format!("{path} {}", below.get_name()), below, Some(verb));
        }
    }
}

#[test]
fn verbs_and_options_stay() {
    let mut command = quoral_program::program::command();
    command.build();
    let mut facts = Facts::new();
    add_verb(&mut facts, "quoral", &command, None);
    assert_still_offered("options", &facts);
}
