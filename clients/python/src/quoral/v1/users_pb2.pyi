from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class UserRight(_message.Message):
    __slots__ = ("right", "keyspace", "prefix")
    RIGHT_FIELD_NUMBER: _ClassVar[int]
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    right: str
    keyspace: str
    prefix: bytes
    def __init__(self, right: _Optional[str] = ..., keyspace: _Optional[str] = ..., prefix: _Optional[bytes] = ...) -> None: ...

class TokenInfo(_message.Message):
    __slots__ = ("id", "created_ms", "expires_ms", "dynamodb")
    ID_FIELD_NUMBER: _ClassVar[int]
    CREATED_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_MS_FIELD_NUMBER: _ClassVar[int]
    DYNAMODB_FIELD_NUMBER: _ClassVar[int]
    id: str
    created_ms: int
    expires_ms: int
    dynamodb: bool
    def __init__(self, id: _Optional[str] = ..., created_ms: _Optional[int] = ..., expires_ms: _Optional[int] = ..., dynamodb: bool = ...) -> None: ...

class UserInfo(_message.Message):
    __slots__ = ("name", "rights", "tokens")
    NAME_FIELD_NUMBER: _ClassVar[int]
    RIGHTS_FIELD_NUMBER: _ClassVar[int]
    TOKENS_FIELD_NUMBER: _ClassVar[int]
    name: str
    rights: _containers.RepeatedCompositeFieldContainer[UserRight]
    tokens: _containers.RepeatedCompositeFieldContainer[TokenInfo]
    def __init__(self, name: _Optional[str] = ..., rights: _Optional[_Iterable[_Union[UserRight, _Mapping]]] = ..., tokens: _Optional[_Iterable[_Union[TokenInfo, _Mapping]]] = ...) -> None: ...

class WhoAmIRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class WhoAmIResponse(_message.Message):
    __slots__ = ("login", "user")
    LOGIN_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    login: str
    user: UserInfo
    def __init__(self, login: _Optional[str] = ..., user: _Optional[_Union[UserInfo, _Mapping]] = ...) -> None: ...

class ListUsersRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class ListUsersResponse(_message.Message):
    __slots__ = ("users",)
    USERS_FIELD_NUMBER: _ClassVar[int]
    users: _containers.RepeatedCompositeFieldContainer[UserInfo]
    def __init__(self, users: _Optional[_Iterable[_Union[UserInfo, _Mapping]]] = ...) -> None: ...

class AddUserRequest(_message.Message):
    __slots__ = ("name", "rights", "expires_in_ms", "without_token")
    NAME_FIELD_NUMBER: _ClassVar[int]
    RIGHTS_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_IN_MS_FIELD_NUMBER: _ClassVar[int]
    WITHOUT_TOKEN_FIELD_NUMBER: _ClassVar[int]
    name: str
    rights: _containers.RepeatedCompositeFieldContainer[UserRight]
    expires_in_ms: int
    without_token: bool
    def __init__(self, name: _Optional[str] = ..., rights: _Optional[_Iterable[_Union[UserRight, _Mapping]]] = ..., expires_in_ms: _Optional[int] = ..., without_token: bool = ...) -> None: ...

class RemoveUserRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class RightsRequest(_message.Message):
    __slots__ = ("name", "rights")
    NAME_FIELD_NUMBER: _ClassVar[int]
    RIGHTS_FIELD_NUMBER: _ClassVar[int]
    name: str
    rights: _containers.RepeatedCompositeFieldContainer[UserRight]
    def __init__(self, name: _Optional[str] = ..., rights: _Optional[_Iterable[_Union[UserRight, _Mapping]]] = ...) -> None: ...

class AddTokenRequest(_message.Message):
    __slots__ = ("name", "expires_in_ms", "dynamodb")
    NAME_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_IN_MS_FIELD_NUMBER: _ClassVar[int]
    DYNAMODB_FIELD_NUMBER: _ClassVar[int]
    name: str
    expires_in_ms: int
    dynamodb: bool
    def __init__(self, name: _Optional[str] = ..., expires_in_ms: _Optional[int] = ..., dynamodb: bool = ...) -> None: ...

class RevokeTokenRequest(_message.Message):
    __slots__ = ("name", "token_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOKEN_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    token_id: str
    def __init__(self, name: _Optional[str] = ..., token_id: _Optional[str] = ...) -> None: ...

class UserChanged(_message.Message):
    __slots__ = ("user", "token", "token_id", "map_version", "nodes_behind")
    USER_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    TOKEN_ID_FIELD_NUMBER: _ClassVar[int]
    MAP_VERSION_FIELD_NUMBER: _ClassVar[int]
    NODES_BEHIND_FIELD_NUMBER: _ClassVar[int]
    user: UserInfo
    token: str
    token_id: str
    map_version: int
    nodes_behind: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, user: _Optional[_Union[UserInfo, _Mapping]] = ..., token: _Optional[str] = ..., token_id: _Optional[str] = ..., map_version: _Optional[int] = ..., nodes_behind: _Optional[_Iterable[str]] = ...) -> None: ...
